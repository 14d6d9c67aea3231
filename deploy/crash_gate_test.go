//go:build gate

package deploy_test

import (
	"regexp"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// systemd can only tell a crash from an invalid setting, which it must not restart, by how the process ends.
func TestWithAUnitsEnvironmentACrashEndsBySignal(t *testing.T) {
	_, dsn := testkit.MigratedDatabase(t)
	ofGo := regexp.MustCompile(`(?m)^Environment=(GO\w+=.*)$`)
	for _, unit := range glob(t, "systemd/*.service") {
		text, environment := read(t, unit), []string{"MILLRACE_DATABASE_URL=" + dsn}
		require.Regexp(t, `(?m)^Restart=(always|on-abort)$`, text, unit)
		require.Contains(t, text, "\nLimitCORE=0\n", unit)
		for _, found := range ofGo.FindAllStringSubmatch(text, -1) {
			environment = append(environment, found[1])
		}
		withoutCoreFiles(t)
		p := start(t, "millrace", node{[]any{"run", "--roles", "replay"}}, environment)
		require.NoError(t, p.cmd.Process.Signal(syscall.SIGSEGV)) // to Go, a fatal error
		require.Eventually(t, func() bool { return !p.runs() }, patience, tick)
		status := p.cmd.ProcessState.Sys().(syscall.WaitStatus)
		require.Contains(t, read(t, p.log), "SIGSEGV: segmentation violation", "Go handled the signal")
		// Go prints the stacks and then aborts, but sometimes it faults instead. systemd restarts after both signals.
		require.Contains(t, []syscall.Signal{syscall.SIGABRT, syscall.SIGSEGV}, status.Signal(), "%s: %s", unit, p.cmd.ProcessState)
	}
}

// withoutCoreFiles does for the test's children what LimitCORE=0 does.
func withoutCoreFiles(t *testing.T) {
	t.Helper()
	require.NoError(t, syscall.Setrlimit(syscall.RLIMIT_CORE, &syscall.Rlimit{}))
}
