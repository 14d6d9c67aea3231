package crash

import (
	"bufio"
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"sync"
	"syscall"
	"time"

	"github.com/millrace-go/millrace/internal/tools/child"
)

// stopTimeout is how long a worker may take to end before it is killed.
const stopTimeout = 20 * time.Second

// process is a worker seen from its parent.
type process struct {
	spec  workerSpec
	cmd   *exec.Cmd
	input io.Closer

	running, reached, fenced, foreign, exited chan struct{}
	err                                       error // of the exit

	killed, told bool // the parent killed it; its failure is already reported

	mu      sync.Mutex
	crossed int64
}

// start starts a worker. Another goroutine calls onReport for each line of the worker, before it closes the matching channel.
func start(spec workerSpec, log io.Writer, onReport func(word)) (*process, error) {
	encoded, err := json.Marshal(spec)
	if err != nil {
		return nil, err
	}
	cmd, err := child.Self()
	if err != nil {
		return nil, err
	}
	p := &process{
		spec: spec, cmd: cmd,
		running: make(chan struct{}), reached: make(chan struct{}), fenced: make(chan struct{}), foreign: make(chan struct{}),
		exited: make(chan struct{}),
	}
	p.cmd.Env = append(os.Environ(), Variable+"="+string(encoded))
	p.cmd.Stderr = log
	p.cmd.SysProcAttr = child.OwnGroup()
	if p.input, err = p.cmd.StdinPipe(); err != nil {
		return nil, err
	}
	output, err := p.cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := p.cmd.Start(); err != nil {
		return nil, fmt.Errorf("start %s: %w", spec.Role, err)
	}
	go func() {
		failure := p.listen(output, onReport)
		if p.err = p.cmd.Wait(); p.err != nil && failure != "" {
			p.err = fmt.Errorf("%w: %s", p.err, failure)
		}
		close(p.exited)
	}()
	return p, nil
}

// listen reads the worker's lines, and returns the error with which it has ended, or "".
func (p *process) listen(output io.Reader, onReport func(word)) (failure string) {
	once := map[chan struct{}]func(){}
	for _, c := range []chan struct{}{p.running, p.reached, p.fenced, p.foreign} {
		once[c] = sync.OnceFunc(func() { close(c) })
	}
	for lines := bufio.NewScanner(output); lines.Scan(); {
		var said word
		if json.Unmarshal(lines.Bytes(), &said) != nil {
			continue
		}
		onReport(said)
		failure = cmp.Or(failure, said.Failure)
		p.mu.Lock()
		p.crossed = max(p.crossed, said.Crossed)
		p.mu.Unlock()
		for c, happened := range map[chan struct{}]bool{p.running: said.Running, p.reached: said.Reached, p.fenced: said.Fenced, p.foreign: said.Foreign} {
			if happened {
				once[c]()
			}
		}
	}
	return failure
}

func (p *process) signal(s syscall.Signal) {
	_ = syscall.Kill(p.cmd.Process.Pid, s) // The process may have ended already.
}

// kill sends SIGKILL and waits for the process to end.
func (p *process) kill() {
	p.killed = true
	_ = p.cmd.Process.Kill()
	<-p.exited
}

// stop lets the process finish its work and waits for it. It returns an error if the process fails or does not end.
func (p *process) stop() error {
	_ = p.input.Close()
	overdue := time.NewTimer(stopTimeout)
	defer overdue.Stop()
	select {
	case <-p.exited:
		if p.err != nil {
			return fmt.Errorf("%s %d: %w", p.spec.Role, p.cmd.Process.Pid, p.err)
		}
		return nil
	case <-overdue.C:
		p.kill()
		return fmt.Errorf("%s %d did not stop within %s", p.spec.Role, p.cmd.Process.Pid, stopTimeout)
	}
}

// ended says whether the process has ended.
func (p *process) ended() bool { return isClosed(p.exited) }

// unwell returns an error if the process failed and no injected fault explains the failure.
func (p *process) unwell() error {
	if !p.ended() || p.err == nil || p.killed || p.told || p.spec.KillAt > 0 && p.isReached() {
		return nil
	}
	if f := p.spec.Fault; f != nil && p.isReached() {
		survives := p.spec.Role == relayRole || p.spec.Role == consumerRole
		if f.Action == Kill || f.Action == Panic || !survives {
			return nil
		}
	}
	return fmt.Errorf("%s %d ended by itself: %w", p.spec.Role, p.cmd.Process.Pid, p.err)
}

// isReached says whether the worker has come to its crash point.
func (p *process) isReached() bool { return isClosed(p.reached) }

// sawForeign says whether the consumer has logged that the group's offsets belong to another database.
func (p *process) sawForeign() bool { return isClosed(p.foreign) }

func isClosed(event <-chan struct{}) bool {
	select {
	case <-event:
		return true
	default:
		return false
	}
}

var errPatience = errors.New("nothing came of it")

// await waits until one of the channels is closed. It returns errPatience on a timeout.
func await(ctx context.Context, events ...<-chan struct{}) error {
	late := time.NewTimer(patience)
	defer late.Stop()
	happened := make(chan struct{})
	done := make(chan struct{})
	defer close(done)
	once := sync.OnceFunc(func() { close(happened) })
	for _, e := range events {
		go func() {
			select {
			case <-e:
				once()
			case <-done:
			}
		}()
	}
	select {
	case <-happened:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-late.C:
		return errPatience
	}
}

// until polls for a condition.
func until(ctx context.Context, patience time.Duration, condition func(context.Context) (bool, error)) error {
	late := time.NewTimer(patience)
	defer late.Stop()
	for pause := 10 * time.Millisecond; ; pause = min(pause*3/2, 100*time.Millisecond) {
		if ok, err := condition(ctx); ok || err != nil {
			return err
		}
		look := time.NewTimer(pause)
		select {
		case <-look.C:
		case <-ctx.Done():
			look.Stop()
			return ctx.Err()
		case <-late.C:
			look.Stop()
			return errPatience
		}
	}
}
