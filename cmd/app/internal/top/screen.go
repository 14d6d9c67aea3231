package top

import (
	"bufio"
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"strings"

	"golang.org/x/term"
)

// These are xterm's control sequences for the alternate screen (1049), the cursor (25) and line wrapping (7).
const (
	enterScreen = "\x1b[?1049h\x1b[?25l\x1b[?7l"
	leaveScreen = "\x1b[?7h\x1b[?25h\x1b[?1049l"
	home        = "\x1b[H"
	clearLine   = "\x1b[K"
	clearBelow  = "\x1b[J"

	quitKeys = "qQ\x03\x04" // a raw terminal sends Ctrl-C and Ctrl-D as bytes
)

// onScreen gives the terminal to run and restores it afterwards. A key that quits cancels the context with errDone.
func onScreen(
	ctx context.Context, stdin io.Reader, out *os.File, run func(ctx context.Context, draw func(overview) error) error,
) (err error) {
	ctx, quit := context.WithCancelCause(ctx)
	defer quit(nil)
	if in, ok := stdin.(*os.File); ok && term.IsTerminal(int(in.Fd())) {
		var before *term.State
		if before, err = term.MakeRaw(int(in.Fd())); err != nil {
			return fmt.Errorf("prepare the terminal: %w: use --once", err)
		}
		defer func() { err = errors.Join(err, term.Restore(int(in.Fd()), before)) }()
		// Nothing can interrupt a read from a terminal. After a signal, this goroutine ends with the process.
		go func() {
			defer quit(errDone)
			keys := bufio.NewScanner(in)
			keys.Split(bufio.ScanBytes)
			for keys.Scan() {
				if strings.Contains(quitKeys, keys.Text()) {
					return
				}
			}
		}()
	}
	if _, err := out.WriteString(enterScreen); err != nil {
		return err
	}
	err = run(ctx, func(o overview) error {
		p := page{width: 80, height: 24, colour: os.Getenv("NO_COLOR") == ""}
		if width, height, err := term.GetSize(int(out.Fd())); err == nil && width > 1 && height > 0 {
			p.width, p.height = width, height
		}
		// One write that overwrites the old text does not flicker on a slow connection.
		_, err := out.WriteString(home + strings.Join(o.lines(p), clearLine+"\r\n") + clearBelow)
		return err
	})
	_, leaveErr := out.WriteString(leaveScreen)
	return errors.Join(err, leaveErr)
}
