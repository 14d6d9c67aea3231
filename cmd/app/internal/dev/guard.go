package dev

import (
	"context"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"slices"
	"strconv"
	"syscall"

	"github.com/millrace-go/millrace/internal/tools/child"
)

// GuardVariable marks a process that must call Launch. Its value is the descriptor of the guard's input.
const GuardVariable = "MILLRACE_DEV_GUARD"

// guardScript reads the id of a group, and kills that group when its input closes. The input closes even if dev is killed.
const guardScript = `read -r group && ! read -r line && kill -s KILL -- "-$group"`

// guarded starts a guard, and returns a command that runs args under it.
//
// The command begins as this executable, and names its own group to the guard. If dev named the group after the start, a SIGKILL in
// between would leave the command running. A shell cannot be that first step, because it drops variables with unusual names.
func guarded(ctx context.Context, args, environment []string) (cmd *exec.Cmd, dismiss func(), err error) {
	if cmd, err = child.Self(args...); err != nil {
		return nil, nil, err
	}
	reader, writer, err := os.Pipe()
	if err != nil {
		return nil, nil, err
	}
	defer reader.Close()
	defer writer.Close()
	guard := exec.CommandContext(context.WithoutCancel(ctx), "/bin/sh", "-c", guardScript)
	guard.Stdin, guard.SysProcAttr = reader, &syscall.SysProcAttr{Setsid: true}
	if err := guard.Start(); err != nil {
		return nil, nil, err
	}
	// The command inherits this copy. ExtraFiles would replace a descriptor 3 that the user passes to the command.
	input, err := syscall.Dup(int(writer.Fd()))
	if err != nil {
		return nil, nil, errors.Join(err, guard.Process.Release()) // the guard ends with its input
	}
	cmd.Env = append(slices.Clip(environment), GuardVariable+"="+strconv.Itoa(input))
	return cmd, func() {
		_ = guard.Process.Kill()
		_ = guard.Wait() // it reports the kill
		_ = syscall.Close(input)
	}, nil
}

// Launch names this process's group to the guard, and then becomes the user's command. If that fails, it returns an exit code.
func Launch(descriptor string, args []string, stderr io.Writer) int {
	_, _ = fmt.Fprintln(stderr, "millrace:", launch(descriptor, args))
	return 1
}

func launch(descriptor string, args []string) error {
	input, err := strconv.Atoi(descriptor)
	if err != nil || len(args) == 0 {
		return fmt.Errorf("%s is not a setting: remove it", GuardVariable)
	}
	_, err = syscall.Write(input, fmt.Appendln(nil, os.Getpid()))
	if err = errors.Join(err, syscall.Close(input), os.Unsetenv(GuardVariable)); err != nil {
		return fmt.Errorf("guard the command: %w", err)
	}
	path, err := exec.LookPath(args[0])
	if err != nil {
		return err
	}
	return fmt.Errorf("run %s: %w", path, syscall.Exec(path, args, os.Environ())) //nolint:gosec // running it is the purpose
}
