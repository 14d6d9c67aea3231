package cli_test

import (
	"os"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"
	"golang.org/x/sys/unix"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAReplaySaysThatNewerVersionsTookEffectAndAsksOnATerminal(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	for _, id := range []string{"v1", "v2", "v3", "v5"} {
		deadLetter(t, db, "billing", id)
	}
	testkit.Exec(t, db, `
		insert into millrace.outbox (event_id, topic, aggregate_type, aggregate_id, aggregate_version)
		select 'v' || n, 'orders', 'order', '7', n from generate_series(1, 6) n;
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash)
		values ('billing', 'v4', 'done', 'orders', ''), ('shipping', 'v6', 'done', 'orders', '')`)
	do := operate(t, dsn)
	var report struct{ Count, Overtaken int }
	do(0, "dlq", "replay", "--consumer", "billing", "--reason", "r", "--dry-run", "--json").document(t, &report)
	require.Equal(t, []int{4, 3}, []int{report.Count, report.Overtaken})
	require.Contains(t, do(0, "dlq", "replay", "v1", "--reason", "r").stdout, "version 1 of order 7; the newer version 4 took effect")

	replay := func(answer string, args ...string) error {
		cmd := command(t, millrace, []string{"MILLRACE_DATABASE_URL=" + dsn}, append([]string{"dlq", "replay", "--reason", "r"}, args...)...)
		terminal, _ := terminalWithInput(t, answer+"\n")
		cmd.Stdin, cmd.Stdout, cmd.Stderr = terminal, terminal, terminal
		return cmd.Run()
	}
	require.EqualError(t, replay("", "v2"), "exit status 6")
	require.NoError(t, replay("y", "v2"), "the event was still dead")
	require.NoError(t, replay("n", "v3", "--yes"))
}

// terminalWithInput opens a pseudo-terminal on which a text has been typed. Reading keyboard returns what the terminal shows.
func terminalWithInput(t *testing.T, typed string) (terminal, keyboard *os.File) {
	t.Helper()
	open := func(path string) *os.File {
		file, err := os.OpenFile(path, os.O_RDWR|unix.O_NOCTTY, 0)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, file.Close()) })
		return file
	}
	keyboard = open("/dev/ptmx")
	require.NoError(t, unix.IoctlSetPointerInt(int(keyboard.Fd()), unix.TIOCSPTLCK, 0))
	number, err := unix.IoctlGetInt(int(keyboard.Fd()), unix.TIOCGPTN)
	require.NoError(t, err)
	terminal = open("/dev/pts/" + strconv.Itoa(number))
	_, err = keyboard.WriteString(typed)
	require.NoError(t, err)
	return terminal, keyboard
}
