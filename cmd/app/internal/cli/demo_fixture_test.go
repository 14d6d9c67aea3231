package cli_test

import (
	"os/exec"
	"testing"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func demo(t *testing.T, name string, args ...string) *exec.Cmd {
	t.Helper()
	environment := append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL="+testkit.DSN(t))
	return command(t, name, environment, append([]string{"demo", "--json", "--orders", "60", "--state-dir", t.TempDir()}, args...)...)
}
