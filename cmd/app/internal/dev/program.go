package dev

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"os/signal"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"golang.org/x/sys/unix"
)

// lingering is how long the processes that a command leaves behind have to shut down.
const lingering = 10 * time.Second

// program is the user's command, in a process group of its own. Signals go to the whole group, because "go run" and shells do not
// pass them on.
type program struct {
	group     int            // the id of the group and of its first process
	signalled atomic.Bool    // the group has had SIGTERM; many programs take a second one as an order to abort
	endedBy   syscall.Signal // the signal that ended the first process, or 0
}

// runProgram runs a command on this process's standard streams, and returns its exit code as a shell would. No process of its group is
// left afterwards.
func (d dev) runProgram(ctx context.Context, args, environment []string) (code int, err error) {
	signals := make(chan os.Signal, 8)
	signal.Notify(signals, syscall.SIGINT, syscall.SIGTERM, syscall.SIGHUP, syscall.SIGQUIT, syscall.SIGUSR1, syscall.SIGUSR2)
	defer signal.Stop(signals)
	if err := context.Cause(ctx); err != nil {
		return 0, err
	}
	d.Serves = true
	adoptOrphans()
	cmd, dismiss, unguarded := guarded(ctx, args, environment)
	if unguarded == nil {
		defer dismiss()
	} else {
		d.Say("warning: if dev is killed, your command continues to run: %s", unguarded)
		cmd = exec.CommandContext(context.WithoutCancel(ctx), args[0], args[1:]...) //nolint:gosec // running it is the purpose
		cmd.Env = environment
	}
	cmd.Stdin, cmd.Stdout, cmd.Stderr = os.Stdin, os.Stdout, os.Stderr
	cmd.SysProcAttr = &syscall.SysProcAttr{Setpgid: true, Foreground: hasTerminal(syscall.Getpgrp()), Ctty: syscall.Stdin}
	if err := cmd.Start(); err != nil {
		return 0, err
	}
	signal.Ignore(syscall.SIGTTOU) // this process writes to the terminal, and takes it back, from the background
	p := &program{group: cmd.Process.Pid}
	defer func() { err = errors.Join(err, cmd.Process.Release(), moveTerminal(p.group, syscall.Getpgrp())) }()

	ended := make(chan struct{})
	var forwarding sync.WaitGroup
	defer forwarding.Wait()
	defer close(ended)
	forwarding.Go(func() { p.forward(signals, ended) })
	code, err = p.wait()
	if p.endedBy != 0 && p.endedBy != syscall.SIGINT && !p.signalled.Load() { // the user knows of Ctrl-C and of a SIGTERM to dev
		d.Say("The command was ended by the signal %s.", unix.SignalName(p.endedBy))
	}
	p.endRest()
	return code, err
}

func (p *program) forward(signals <-chan os.Signal, ended <-chan struct{}) {
	for {
		select {
		case s := <-signals:
			if s == syscall.SIGTERM {
				p.signalled.Store(true)
			}
			p.signal(s.(syscall.Signal))
		case <-ended:
			return
		}
	}
}

// signal reports whether the group still has a process.
func (p *program) signal(s syscall.Signal) bool { return syscall.Kill(-p.group, s) == nil }

// wait waits for the first process. It does not use exec.Cmd.Wait, which would not notice Ctrl-Z.
func (p *program) wait() (code int, err error) {
	for {
		var status syscall.WaitStatus
		switch _, err := syscall.Wait4(p.group, &status, syscall.WUNTRACED, nil); {
		case errors.Is(err, syscall.EINTR):
		case err != nil:
			return 0, fmt.Errorf("wait for the command: %w", err)
		case status.Exited():
			return status.ExitStatus(), nil
		case status.Signaled():
			p.endedBy = status.Signal()
			return 128 + int(status.Signal()), nil
		case status.StopSignal() == syscall.SIGTSTP, status.StopSignal() == syscall.SIGTTIN:
			if err := p.suspend(); err != nil {
				return 0, err
			}
		}
	}
}

// suspend stops this process's own job as well, so that the shell gets its prompt back. It continues the command after "fg" or "bg".
func (p *program) suspend() error {
	continued := make(chan os.Signal, 1)
	signal.Notify(continued, syscall.SIGCONT)
	defer signal.Stop(continued)
	if _, err := unix.IoctlGetInt(syscall.Stdin, unix.TIOCGPGRP); err != nil {
		return nil // without a terminal, the sender of the signal continues the command
	}
	if !hasTerminal(syscall.Getpgrp()) {
		if err := syscall.Kill(0, syscall.SIGTSTP); err != nil {
			return err
		}
		select {
		case <-continued:
		case <-time.After(time.Second): // without a shell, the kernel ignores the signal
		}
	}
	defer p.signal(syscall.SIGCONT)
	return moveTerminal(syscall.Getpgrp(), p.group)
}

// endRest ends the processes that remain in the group, and waits for them.
func (p *program) endRest() {
	if !p.signalled.Load() {
		p.signal(syscall.SIGTERM)
	}
	look := time.NewTicker(10 * time.Millisecond)
	defer look.Stop()
	for began := time.Now(); p.signal(0) && time.Since(began) < lingering+time.Second; <-look.C {
		if time.Since(began) > lingering {
			p.signal(syscall.SIGKILL)
		}
		for reaped := 1; reaped > 0; {
			reaped, _ = syscall.Wait4(-p.group, nil, syscall.WNOHANG, nil) // an error means that the rest are not children yet
		}
	}
}

// hasTerminal reports whether standard input is a terminal with this group in its foreground.
func hasTerminal(group int) bool {
	foreground, err := unix.IoctlGetInt(syscall.Stdin, unix.TIOCGPGRP)
	return err == nil && foreground == group
}

func moveTerminal(from, to int) error {
	if !hasTerminal(from) {
		return nil
	}
	return unix.IoctlSetPointerInt(syscall.Stdin, unix.TIOCSPGRP, to)
}
