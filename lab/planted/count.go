package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"time"
)

// counted is a line of the record. The field names are a contract with millrace lab report.
type counted struct {
	At       time.Time `json:"at"`
	Commit   string    `json:"commit,omitempty"`
	Bug      string    `json:"bug"`
	Scenario string    `json:"scenario"`
	Seed     uint64    `json:"seed"`
	Caught   bool      `json:"caught"`
	Faults   int       `json:"faults"`
	Seconds  float64   `json:"seconds"`
}

// countAll plants the bugs that the lab can observe. For each seed, it counts the faults until the lab catches the bug.
func countAll(ctx context.Context, to io.Writer, o options) error {
	root, err := moduleRoot(ctx)
	if err != nil {
		return err
	}
	if err := os.Chdir(root); err != nil {
		return err
	}
	_, _ = fmt.Fprintf(to, "%-42s %-6s %-10s %-8s %s\n", "BUG", "SEED", "FAULTS", "SECONDS", "MILLRACE LAB")
	var errs []error
	for _, b := range bugs {
		if b.outside == nil || !o.selects(b) {
			continue
		}
		errs = append(errs, count(ctx, to, root, b, o))
		if ctx.Err() != nil {
			break
		}
	}
	return errors.Join(errs...)
}

func count(ctx context.Context, to io.Writer, root string, b bug, o options) error {
	dir, err := workspace()
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	overlay, err := b.plant(root, dir)
	if err != nil {
		return err
	}
	binary, err := build(ctx, overlay, dir, o.output)
	if err != nil {
		return fmt.Errorf("%s: %w", b.name, err)
	}
	var errs []error
	for seed := uint64(1); seed <= o.seeds && ctx.Err() == nil; seed++ {
		began := time.Now()
		faults, caught, err := b.outside.measure(ctx, binary, dir, seed, o.output)
		if err != nil {
			return fmt.Errorf("%s: seed %d: %w", b.name, seed, err)
		}
		shown := fmt.Sprint(faults)
		if !caught {
			shown = "NOT CAUGHT"
			errs = append(errs, fmt.Errorf("%s: seed %d: %w", b.name, seed, errNotCaught))
		}
		line := counted{
			At: time.Now().UTC().Truncate(time.Millisecond), Commit: o.commit, Bug: b.name, Scenario: "lab " + strings.Join(b.outside, " "),
			Seed: seed, Caught: caught, Faults: faults, Seconds: time.Since(began).Round(time.Millisecond).Seconds(),
		}
		_, _ = fmt.Fprintf(to, "%-42s %-6d %-10s %-8.1f %s\n", b.name, seed, shown, line.Seconds, strings.Join(b.outside, " "))
		errs = append(errs, o.note(line))
	}
	return errors.Join(errs...)
}

// note appends a line to the record, if there is one.
func (o options) note(line counted) error {
	if o.record == "" {
		return nil
	}
	file, err := os.OpenFile(o.record, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644)
	if err != nil {
		return err
	}
	return errors.Join(json.NewEncoder(file).Encode(line), file.Close())
}

// labRun holds the arguments of a "millrace lab" run that exposes a bug after some faults.
type labRun []string

// killed kills processes at random times. It checks everything after every two kills, which shows how many kills exposed a
// bug.
var killed = labRun{"--case=kills", "--kills=60", "--kills-per-case=2", "--parallel=1", "--fail-fast"}

// labLine holds the fields that this command needs from a line that "millrace lab" records.
type labLine struct {
	Passed bool `json:"passed"`
	Kills  int  `json:"kills"`
}

// measure runs the lab with a seed. It returns the number of faults until the bug was caught, or the total if the bug
// was missed.
func (l labRun) measure(ctx context.Context, binary, dir string, seed uint64, output io.Writer) (faults int, caught bool, err error) {
	record := filepath.Join(dir, fmt.Sprintf("record-%d.jsonl", seed))
	args := append([]string{"lab", "--kafka=embedded", fmt.Sprintf("--seed=%d", seed), "--record=" + record, "--state-dir=" + filepath.Join(dir, "state")}, l...)
	err = execute(ctx, output, binary, args...)
	var exit *exec.ExitError
	if caught = errors.As(err, &exit) && exit.ExitCode() == codeTrouble; err != nil && !caught {
		return 0, false, err
	}
	file, err := os.Open(record)
	if err != nil {
		return 0, false, err
	}
	defer file.Close()
	for lines := json.NewDecoder(file); ; {
		var line labLine
		switch err := lines.Decode(&line); {
		case errors.Is(err, io.EOF):
			return faults, caught, nil
		case err != nil:
			return 0, false, err
		}
		faults += max(line.Kills, 1) // a process that was frozen is a fault, too
		if !line.Passed {
			return faults, caught, nil
		}
	}
}
