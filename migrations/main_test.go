package migrations_test

import (
	"testing"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestMain(m *testing.M) { testkit.WithExamples(m).Run() }
