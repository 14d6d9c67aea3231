package main

import (
	"context"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"syscall"
	"time"

	"github.com/millrace-go/millrace/internal/tools/child"
)

// stopTimeout is how long a relay may take to stop before it is killed.
const stopTimeout = 30 * time.Second

// process is a relay at work.
type process struct {
	*child.Process

	command *exec.Cmd
	log     string
}

// childCommand returns a command that runs this executable, with the settings in the environment variable marker.
func childCommand(marker string, settings any) (*exec.Cmd, error) {
	command, err := child.Self()
	if err != nil {
		return nil, err
	}
	encoded, err := json.Marshal(settings)
	if err != nil {
		return nil, err
	}
	command.Env = append(os.Environ(), marker+"="+string(encoded))
	return command, nil
}

// runChild is the main function of a childCommand. It returns the exit code.
func runChild[S any](encoded string, work func(context.Context, S) error) int {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	var settings S
	err := json.Unmarshal([]byte(encoded), &settings)
	if err == nil {
		err = work(ctx, settings)
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return codeError
	}
	return 0
}

// start starts a relay whose output goes to a file. It ends with stop, or with this process.
func start(command *exec.Cmd, log string) (*process, error) {
	file, err := os.Create(log) //nolint:gosec // in a directory of ours
	if err != nil {
		return nil, err
	}
	defer file.Close()
	command.Stdout, command.Stderr = file, file
	started, err := child.Start("relay", command)
	if err != nil {
		return nil, err
	}
	return &process{started, command, log}, nil
}

// stop asks the relay to stop, and kills it after stopTimeout. It returns an error if the relay had already exited.
func (p *process) stop() error {
	select {
	case <-p.Exited():
		return fmt.Errorf("the relay ended by itself (%s)%s", p.command.ProcessState, tail(p.log))
	default:
	}
	_, err := p.Terminate(stopTimeout)
	return err
}

// await polls until ready returns true, the relay exits or ctx ends.
func (p *process) await(ctx context.Context, ready func(context.Context) (bool, error)) error {
	ticks := time.NewTicker(200 * time.Millisecond)
	defer ticks.Stop()
	for {
		select {
		case <-p.Exited():
			return nil // stop says why
		case <-ctx.Done():
			return ctx.Err()
		case <-ticks.C:
		}
		if ok, err := ready(ctx); ok || err != nil {
			return err
		}
	}
}

// tail is the end of a log, to be appended to an error.
func tail(log string) string {
	file, err := os.Open(log) //nolint:gosec // ours
	if err != nil {
		return ""
	}
	defer file.Close()
	const length = 3000
	if info, err := file.Stat(); err == nil && info.Size() > length {
		_, _ = file.Seek(-length, io.SeekEnd) // else all of it is shown
	}
	content, _ := io.ReadAll(io.LimitReader(file, length)) // as much as there is
	return "\nthe end of its log:\n" + string(content)
}
