// Slower tests of this package run with: go test -tags gate,full ./outbox

package outbox_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"go.uber.org/goleak"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(testkit.WithExamples(m, "example.orders")) }

var nopLogger = watermill.NopLogger{}
