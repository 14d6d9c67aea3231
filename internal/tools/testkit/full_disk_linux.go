package testkit

import (
	"fmt"
	"os"
	"os/exec"
	"strings"
	"syscall"
	"testing"

	"github.com/stretchr/testify/require"
)

// FillDisk simulates a full disk for a process and its current and future children. It limits the size of their files to bytes.
func FillDisk(t testing.TB, pid int, bytes int) {
	t.Helper()
	limitFiles(t, pid, fmt.Sprint(bytes))
}

// EmptyDisk takes the limit away.
func EmptyDisk(t testing.TB, pid int) {
	t.Helper()
	limitFiles(t, pid, "unlimited")
}

func limitFiles(t testing.TB, pid int, bytes string) {
	t.Helper()
	children, err := os.ReadFile(fmt.Sprintf("/proc/%d/task/%d/children", pid, pid)) // those born before the limit was there
	require.NoError(t, err)
	for _, of := range append([]string{fmt.Sprint(pid)}, strings.Fields(string(children))...) {
		// Set only the soft limit, which the owner may raise again. In a container, root cannot change another user's limits.
		change := exec.CommandContext(t.Context(), "prlimit", "--pid", of, "--fsize="+bytes+":")
		info, err := os.Stat("/proc/" + of)
		if os.IsNotExist(err) {
			continue // it has ended since
		}
		require.NoError(t, err)
		if owner := info.Sys().(*syscall.Stat_t); os.Geteuid() == 0 {
			change.SysProcAttr = &syscall.SysProcAttr{Credential: &syscall.Credential{Uid: owner.Uid, Gid: owner.Gid}}
		}
		if out, err := change.CombinedOutput(); err != nil {
			require.NoFileExists(t, "/proc/"+of+"/exe", "%s: %s", err, out)
		}
	}
}
