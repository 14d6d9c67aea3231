package command

import (
	"fmt"
	"io"
	"strings"
	"sync"
	"time"
)

const (
	progressAfter    = 2 * time.Second        // shorter work shows no progress
	terminalInterval = 200 * time.Millisecond // between two updates of the line on a terminal
	logInterval      = 10 * time.Second       // between two lines in a pipe or a file
)

// Progress shows that a command is working and how far it is. A terminal gets one line that changes, and a log gets a line every
// 10 seconds. A timer writes them, so a command that waits for one long statement is not silent. Progress is safe for concurrent use.
type Progress struct {
	w     io.Writer
	width int

	mu     sync.Mutex
	status string
	drawn  int    // the length of the line on the terminal
	stop   func() // nil while the timer is off
}

// Progress returns the progress display of the command. Prepare starts it, and the command's result ends it.
func (a *App) Progress() *Progress {
	a.progressOnce.Do(func() { a.progress = &Progress{w: a.Stderr, width: widthOf(a.Stderr)} })
	return a.progress
}

// At reports how much of a stage is done. A total of 0 means unknown.
func (p *Progress) At(stage string, done, total int) {
	if total == 0 {
		p.Doing(fmt.Sprintf("%s: %d", stage, done))
		return
	}
	p.Doing(fmt.Sprintf("%s: %d of %d", stage, done, total))
}

// Doing reports work that has no count. Like At, it starts the display again after Finish.
func (p *Progress) Doing(status string) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.status = status
	if p.stop == nil {
		stopped := make(chan struct{})
		var timer sync.WaitGroup
		timer.Go(func() { p.show(stopped) })
		p.stop = func() {
			close(stopped)
			timer.Wait()
		}
	}
}

func (p *Progress) show(stopped <-chan struct{}) {
	wait, interval := progressAfter, terminalInterval
	if p.width == unlimited {
		wait, interval = logInterval, logInterval
	}
	for began := time.Now(); ; wait = interval {
		select {
		case <-stopped:
			return
		case <-time.After(wait):
			p.draw(time.Since(began).Truncate(time.Second))
		}
	}
}

// draw ignores a failed write, which is no reason to stop the work.
func (p *Progress) draw(elapsed time.Duration) {
	p.mu.Lock()
	defer p.mu.Unlock()
	line := fmt.Sprintf("%s (%s)", Printable(p.status), elapsed)
	if p.width == unlimited {
		_, _ = fmt.Fprintln(p.w, line)
		return
	}
	line = pieces(line, p.width-1)[0] // a second line could not be overwritten
	_, _ = fmt.Fprintf(p.w, "\r%-*s", p.drawn, line)
	p.drawn = min(len(line), p.width-1)
}

// Say writes a message above the progress line.
func (p *Progress) Say(format string, args ...any) {
	_, _ = fmt.Fprintln(p, wrap(Printable(fmt.Sprintf(format, args...)), p.width)) // there is nowhere to report a failed write
}

// Verbatim is Say without line breaks of its own, which could change the quoted text of a statement that a person copies.
func (p *Progress) Verbatim(text string) {
	_, _ = fmt.Fprintln(p, Printable(text)) // there is nowhere to report a failed write
}

// Write writes whole lines above the progress line.
func (p *Progress) Write(lines []byte) (int, error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.clear()
	return p.w.Write(lines)
}

// Finish ends the display. Call it before you ask a question, stream to stdout or serve until a signal.
func (p *Progress) Finish() {
	p.mu.Lock()
	stop := p.stop
	p.stop = nil
	p.mu.Unlock()
	if stop != nil {
		stop()
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	p.clear()
}

func (p *Progress) clear() {
	if p.drawn > 0 {
		_, _ = fmt.Fprint(p.w, "\r"+strings.Repeat(" ", p.drawn)+"\r")
		p.drawn = 0
	}
}
