package main

import (
	"bufio"
	"bytes"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"time"
)

// scenario is a check that runs on the product and reports whether it found a fault.
type scenario interface {
	// name returns the scenario's human-readable name.
	name() string
	// run runs the scenario with the overlay applied. An empty overlay changes nothing. It returns the check that found a
	// fault, or "" if none did. An error means that the scenario could not run.
	run(ctx context.Context, overlay string, output io.Writer) (found string, err error)
}

// testTimeout limits a run of tests. A test that hangs has found a fault, and its own waits should time out sooner.
const testTimeout = 4 * time.Minute

// tests are tests of one package, by name.
type tests struct {
	pkg   string
	names []string
}

// in makes a scenario of tests of a package.
func in(pkg string, names ...string) tests { return tests{pkg, names} }

func (t tests) name() string { return t.pkg + " " + strings.Join(t.names, " ") }

// testEvent is a line of go test -json.
type testEvent struct{ Action, Test, Output string }

func (t tests) run(ctx context.Context, overlay string, output io.Writer) (found string, err error) {
	args := []string{
		"test", "-json", "-count=1", "-failfast", "-vet=off", "-tags=gate,full", "-timeout=" + testTimeout.String(),
		"-run=^(" + strings.Join(t.names, "|") + ")$",
	}
	if overlay != "" {
		args = append(args, "-overlay="+overlay)
	}
	cmd := exec.CommandContext(ctx, "go", append(args, t.pkg)...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	stdout, err := cmd.StdoutPipe()
	if err != nil {
		return "", err
	}
	if err := cmd.Start(); err != nil {
		return "", err
	}
	var failed []string
	ran, broken, hung := map[string]bool{}, false, false
	lines := bufio.NewScanner(stdout)
	lines.Buffer(nil, 4<<20)
	for lines.Scan() {
		var e testEvent
		if json.Unmarshal(lines.Bytes(), &e) != nil {
			continue
		}
		_, _ = io.WriteString(output, e.Output)
		top, _, _ := strings.Cut(e.Test, "/")
		switch e.Action {
		case "build-fail":
			broken = true
		case "run":
			ran[top] = true
		case "fail":
			if top != "" && !slices.Contains(failed, top) {
				failed = append(failed, top)
			}
		}
		hung = hung || strings.HasPrefix(e.Output, "panic: test timed out")
	}
	scanErr := lines.Err()
	err = cmd.Wait()
	_, _ = stderr.WriteTo(output)
	var exit *exec.ExitError
	switch {
	case scanErr != nil:
		return "", scanErr
	case ctx.Err() != nil:
		return "", ctx.Err()
	case err != nil && !errors.As(err, &exit):
		return "", err
	case broken || len(ran) == 0:
		return "", fmt.Errorf("%s: it does not build, or there is no such test", t.name())
	case len(failed) > 0 && hung:
		return strings.Join(failed, ", ") + " (hung)", nil
	case len(failed) > 0:
		return strings.Join(failed, ", "), nil
	case err != nil:
		return "", fmt.Errorf("%s: %w without a test that failed", t.name(), err)
	case len(ran) < len(t.names):
		return "", fmt.Errorf("%s: only %d of the tests exist", t.name(), len(ran))
	}
	return "", nil
}

// codeTrouble is the exit code of the millrace command when a check finds a problem.
const codeTrouble = 3

// command is a millrace command that checks its own results.
type command struct{ args []string }

// millrace makes a scenario of a command.
func millrace(args ...string) command { return command{args} }

func (c command) name() string { return "millrace " + strings.Join(c.args, " ") }

func (c command) run(ctx context.Context, overlay string, output io.Writer) (found string, err error) {
	dir, err := workspace()
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	binary, err := build(ctx, overlay, dir, output)
	if err != nil {
		return "", fmt.Errorf("%s: %w", c.name(), err)
	}
	state := filepath.Join(dir, "state")
	err = execute(ctx, output, binary, append(c.args, "--state-dir="+state)...)
	var exit *exec.ExitError
	switch {
	case err == nil:
		return "", nil
	case errors.As(err, &exit) && exit.ExitCode() == codeTrouble:
		return c.name(), nil
	}
	return "", fmt.Errorf("%s: %w", c.name(), err)
}

// labReports is a violation that the lab must report on each broker, in a case that injects no fault into a relay.
type labReports struct{ violation string }

func (l labReports) name() string { return "millrace lab on each broker: " + l.violation }

func (l labReports) run(ctx context.Context, overlay string, output io.Writer) (found string, err error) {
	dir, err := workspace()
	if err != nil {
		return "", err
	}
	defer os.RemoveAll(dir)
	binary, err := build(ctx, overlay, dir, output)
	if err != nil {
		return "", fmt.Errorf("%s: %w", l.name(), err)
	}
	for _, broker := range []string{"--broker=postgres", "--kafka=embedded"} {
		var report strings.Builder
		err := execute(ctx, io.MultiWriter(output, &report), binary, "lab", "--case=c0", "--seed=2", "--json", broker, "--state-dir="+filepath.Join(dir, "state"))
		var exit *exec.ExitError
		if err != nil && (!errors.As(err, &exit) || exit.ExitCode() != codeTrouble) {
			return "", fmt.Errorf("%s: %w", l.name(), err)
		}
		if exit == nil || !strings.Contains(report.String(), l.violation) {
			return "", nil
		}
	}
	return l.name(), nil
}

// workspace creates a directory that PostgreSQL can enter. Under root, PostgreSQL runs as another user.
func workspace() (dir string, err error) {
	if dir, err = os.MkdirTemp("", "planted-"); err != nil {
		return "", err
	}
	return dir, os.Chmod(dir, 0o755)
}

// build compiles the millrace command with the overlay applied.
func build(ctx context.Context, overlay, dir string, output io.Writer) (binary string, err error) {
	binary = filepath.Join(dir, "millrace")
	args := []string{"build", "-o", binary}
	if overlay != "" {
		args = append(args, "-overlay="+overlay)
	}
	if err := execute(ctx, output, "go", append(args, "./cmd/app")...); err != nil {
		return "", fmt.Errorf("build: %w", err)
	}
	return binary, nil
}

func execute(ctx context.Context, output io.Writer, name string, args ...string) error {
	cmd := exec.CommandContext(ctx, name, args...)
	cmd.Stdout, cmd.Stderr = output, output
	return cmd.Run()
}
