package inbox_test

import (
	"testing"

	"go.uber.org/goleak"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(testkit.WithExamples(m)) }
