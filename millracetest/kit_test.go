// Slower tests of this package run with: go test -tags gate,full ./millracetest

package millracetest_test

import (
	"fmt"
	"runtime"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"go.uber.org/goleak"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func paid(order string, attributes ...event.Attribute) *message.Message {
	return event.New("order.paid", fmt.Appendf(nil, `{"Order": %q}`, order), attributes...)
}

// failing records what the kit reports.
type failing struct {
	testkit.Example
	said string
}

func (f *failing) Errorf(format string, args ...any) { f.said += fmt.Sprintf(format, args...) }
func (*failing) FailNow()                            { runtime.Goexit() }
