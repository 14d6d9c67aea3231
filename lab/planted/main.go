package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/exec"
	"os/signal"
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"syscall"
	"text/tabwriter"
	"time"
)

// Exit codes, the same as the millrace command's.
const (
	codeError = 1
	codeUsage = 2
)

// errNotCaught means that none of a bug's scenarios detected the bug.
var errNotCaught = errors.New("not caught")

type options struct {
	pattern *regexp.Regexp
	only    string // "sample", "rest", or "" for all
	every   bool
	control bool
	output  io.Writer

	seeds  uint64
	record string
	commit string
}

func (o options) selects(b bug) bool {
	return o.pattern.MatchString(b.name) && (o.only == "" || b.sample == (o.only == "sample"))
}

func main() {
	run := flag.String("run", "", "only the bugs whose name matches this regular expression")
	only := flag.String("only", "", "sample: the bugs that .ci/run extended plants; rest: the others")
	list := flag.Bool("list", false, "list the bugs and what catches them")
	every := flag.Bool("every", false, "run every scenario of a bug, and not only until one catches it")
	control := flag.Bool("control", false, "run each scenario without the bug first, where it must find nothing")
	kills := flag.Bool("kills", false, "count after how many kills millrace lab catches a bug, where it shows from outside")
	seeds := flag.Uint64("seeds", 3, "with -kills: how often, each time with another seed")
	record := flag.String("record", "", "with -kills: append a line of JSON for each to this file")
	commit := flag.String("commit", "", "with -record: what is built")
	verbose := flag.Bool("v", false, "show what the scenarios print")
	flag.Parse()
	o := options{only: *only, every: *every, control: *control, output: io.Discard, seeds: *seeds, commit: *commit}
	if *verbose {
		o.output = os.Stderr
	}
	var err error
	if o.pattern, err = regexp.Compile(*run); err != nil || flag.NArg() > 0 {
		fmt.Fprintln(os.Stderr, "planted: usage:", err, flag.Args())
		os.Exit(codeUsage)
	}
	if !slices.Contains([]string{"", "sample", "rest"}, *only) {
		fmt.Fprintf(os.Stderr, "planted: -only %q: use sample or rest\n", *only)
		os.Exit(codeUsage)
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	if *record != "" { // the directory changes
		if o.record, err = filepath.Abs(*record); err != nil {
			fmt.Fprintln(os.Stderr, "planted:", err)
			os.Exit(codeError)
		}
	}
	switch {
	case *list:
		err = show(os.Stdout, o)
	case *kills:
		err = countAll(ctx, os.Stdout, o)
	default:
		err = plantAll(ctx, os.Stdout, o)
	}
	switch {
	case errors.Is(err, errNotCaught):
		fmt.Fprintln(os.Stderr, "planted:", err)
		os.Exit(codeTrouble)
	case err != nil:
		fmt.Fprintln(os.Stderr, "planted:", err)
		os.Exit(codeError)
	}
}

func show(to io.Writer, o options) error {
	table := tabwriter.NewWriter(to, 0, 0, 2, ' ', 0)
	_, _ = fmt.Fprintln(table, "BUG\tWHAT HAPPENS\tFILES\tSCENARIOS")
	for _, b := range bugs {
		if !o.selects(b) {
			continue
		}
		var files, scenarios []string
		for _, e := range b.edits {
			files = append(files, e.file)
		}
		for _, s := range b.scenarios {
			scenarios = append(scenarios, s.name())
		}
		if b.outside != nil {
			scenarios = append(scenarios, "-kills: millrace lab "+strings.Join(b.outside, " "))
		}
		_, _ = fmt.Fprintf(table, "%s\t%s\t%s\t%s\n", b.name, b.what, strings.Join(files, ", "), strings.Join(scenarios, "; "))
	}
	return table.Flush()
}

// plantAll plants the bugs and prints a line for each as soon as it is known.
func plantAll(ctx context.Context, to io.Writer, o options) error {
	root, err := moduleRoot(ctx)
	if err != nil {
		return err
	}
	if err := os.Chdir(root); err != nil {
		return err
	}
	var errs []error
	_, _ = fmt.Fprintf(to, "%-50s %-76s %s\n", "BUG", "CAUGHT BY", "SECONDS")
	planted := 0
	for _, b := range bugs {
		if !o.selects(b) {
			continue
		}
		planted++
		began := time.Now()
		found, err := plantOne(ctx, root, b, o)
		if err == nil && len(found) == 0 {
			err = fmt.Errorf("%s: %w", b.name, errNotCaught)
		}
		errs = append(errs, err)
		by := strings.Join(found, "; ")
		switch {
		case errors.Is(err, errNotCaught):
			by = "NOT CAUGHT"
		case err != nil:
			by = "ERROR"
		}
		_, _ = fmt.Fprintf(to, "%-50s %-76s %.1f\n", b.name, by, time.Since(began).Seconds())
		if ctx.Err() != nil {
			break
		}
	}
	if planted == 0 {
		return fmt.Errorf("no bug matches %s", o.pattern)
	}
	return errors.Join(errs...)
}

// plantOne returns what caught the bug.
func plantOne(ctx context.Context, root string, b bug, o options) (found []string, err error) {
	dir, err := os.MkdirTemp("", "planted-")
	if err != nil {
		return nil, err
	}
	defer os.RemoveAll(dir)
	overlay, err := b.plant(root, dir)
	if err != nil {
		return nil, err
	}
	for _, s := range b.scenarios {
		if o.control {
			switch fault, err := s.run(ctx, "", o.output); {
			case err != nil:
				return nil, err
			case fault != "":
				return nil, fmt.Errorf("%s: finds something without the bug: %s", b.name, fault)
			}
		}
		by, err := s.run(ctx, overlay, o.output)
		switch {
		case err != nil:
			return nil, fmt.Errorf("%s: %w", b.name, err)
		case by != "":
			found = append(found, by)
		case o.every:
			return nil, fmt.Errorf("%s: by %s: %w", b.name, s.name(), errNotCaught)
		}
		if len(found) > 0 && !o.every {
			break
		}
	}
	return found, nil
}

func moduleRoot(ctx context.Context) (string, error) {
	out, err := exec.CommandContext(ctx, "go", "env", "GOMOD").Output()
	if err != nil {
		return "", fmt.Errorf("go env: %w", err)
	}
	path := strings.TrimSpace(string(out))
	if filepath.Base(path) != "go.mod" {
		return "", errors.New("run it within the module")
	}
	return filepath.Dir(path), nil
}
