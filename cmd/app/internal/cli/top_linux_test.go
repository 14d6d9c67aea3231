package cli_test

import (
	"bufio"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"golang.org/x/term"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestTopUpdatesItsScreenAndRestoresTheTerminal(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	terminal, keyboard := terminalWithInput(t, "")
	before, err := term.GetState(int(terminal.Fd()))
	require.NoError(t, err)
	// A read from the terminal has no deadline, so a NUL ends it.
	defer time.AfterFunc(time.Minute, func() {
		_, err := terminal.WriteString("\x00")
		assert.NoError(t, err)
	}).Stop()
	screen := bufio.NewReader(keyboard)
	shows := func(text string) {
		t.Helper()
		for seen := new(strings.Builder); !strings.HasSuffix(seen.String(), text); {
			next, err := screen.ReadByte()
			require.NoError(t, err)
			require.NotZero(t, next, "%q is not in %q", text, seen)
			seen.WriteByte(next)
		}
	}
	cmd := command(t, millrace, []string{"MILLRACE_DATABASE_URL=" + dsn, "TERM=xterm", "NO_COLOR=1"}, "top", "--interval", "100ms")
	cmd.Stdin, cmd.Stdout, cmd.Stderr = terminal, terminal, terminal
	require.NoError(t, cmd.Start())
	shows("\x1b[?1049h") // the alternate screen
	shows("0 pending")
	commit(t, db, "orders", "a", "b")
	shows("2 pending")
	_, err = keyboard.WriteString("q")
	require.NoError(t, err)
	shows("\x1b[?1049l")
	require.NoError(t, cmd.Wait())
	after, err := term.GetState(int(terminal.Fd()))
	require.NoError(t, err)
	require.Equal(t, before, after)
}
