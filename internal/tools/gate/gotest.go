package main

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"os/exec"
	"strings"
	"time"
)

// outcome is what came of one run of go test.
type outcome struct {
	passed   []event // top-level tests
	failures []failure
	output   string // of all tests
}

// failure is a top-level test that failed, or a package that did not end well apart from its tests: it panicked, took too long, left
// goroutines behind or did not compile.
type failure struct {
	pkg, test, output string
}

func (f failure) name() string {
	if f.test == "" {
		return f.pkg
	}
	return f.pkg + " " + f.test
}

// event is a line of "go test -json". See "go doc test2json", and "go help buildjson" for the compiler's lines.
type event struct {
	Action      string
	Package     string
	Test        string
	Output      string
	Elapsed     float64 // seconds
	ImportPath  string
	FailedBuild string
}

// goTest runs go test with the arguments and prints the result and the failures of each package as it ends.
func goTest(ctx context.Context, out io.Writer, args ...string) (*outcome, error) {
	cmd := exec.CommandContext(ctx, "go", append([]string{"test", "-json"}, args...)...)
	cmd.Cancel = func() error { return cmd.Process.Signal(os.Interrupt) } // so that go test ends its tests first
	cmd.WaitDelay = time.Minute
	cmd.Stderr = os.Stderr
	events, err := cmd.StdoutPipe()
	if err != nil {
		return nil, err
	}
	if err := cmd.Start(); err != nil {
		return nil, err
	}
	result, readErr := read(events, out)
	_, _ = io.Copy(io.Discard, events) // a full pipe would keep it from ending
	waitErr := cmd.Wait()
	if err := errors.Join(ctx.Err(), readErr); err != nil {
		return nil, err
	}
	if waitErr != nil && len(result.failures) == 0 {
		return nil, fmt.Errorf("go test: %w", waitErr)
	}
	return result, nil
}

// read takes the events of a run.
func read(events io.Reader, out io.Writer) (*outcome, error) {
	result := &outcome{}
	running := map[string]*packageRun{}
	built := map[string]*strings.Builder{} // what the compiler said
	var all strings.Builder
	for decoder := json.NewDecoder(events); ; {
		var e event
		if err := decoder.Decode(&e); errors.Is(err, io.EOF) {
			result.output = all.String()
			return result, nil
		} else if err != nil {
			return nil, fmt.Errorf("read the events of go test: %w", err)
		}
		if e.Package == "" {
			if built[e.ImportPath] == nil {
				built[e.ImportPath] = &strings.Builder{}
			}
			built[e.ImportPath].WriteString(e.Output)
			continue
		}
		all.WriteString(e.Output)
		run := running[e.Package]
		if run == nil {
			run = &packageRun{name: e.Package, outputs: map[string]*strings.Builder{}}
			running[e.Package] = run
		}
		run.take(e)
		if e.Test != "" {
			continue
		}
		if isSummary(e.Output) {
			fmt.Fprint(out, e.Output)
		}
		if e.Action == "pass" || e.Action == "fail" || e.Action == "skip" {
			if compiler := built[e.FailedBuild]; compiler != nil {
				run.write("", compiler.String())
			}
			result.passed = append(result.passed, run.passed...)
			for _, f := range run.end(e.Action == "fail") {
				fmt.Fprintf(out, "\nFAILED %s\n%s", f.name(), f.output)
				result.failures = append(result.failures, f)
			}
			delete(running, e.Package)
		}
	}
}

// isSummary reports whether a line is the summary that go test prints after a package.
func isSummary(line string) bool {
	return strings.HasPrefix(line, "ok  \t") || strings.HasPrefix(line, "FAIL\t")
}

// packageRun is a package whose tests are running.
type packageRun struct {
	name    string
	passed  []event
	failed  []string                    // top-level tests
	outputs map[string]*strings.Builder // by top-level test; "" is the package's own
	ended   bool                        // the test program has printed its verdict, so all its tests have run
}

func (p *packageRun) take(e event) {
	test, _, isSubtest := strings.Cut(e.Test, "/")
	p.write(test, e.Output)
	p.ended = p.ended || test == "" && e.Output == "FAIL\n"
	if test == "" || isSubtest {
		return
	}
	switch e.Action {
	case "pass":
		p.passed = append(p.passed, e)
		delete(p.outputs, test)
	case "fail":
		p.failed = append(p.failed, test)
	}
}

func (p *packageRun) write(test, output string) {
	if p.outputs[test] == nil {
		p.outputs[test] = &strings.Builder{}
	}
	p.outputs[test].WriteString(output)
}

// end returns a failure for each failed test. If the program crashed, or failed outside its tests, it returns one failure for
// the whole package.
func (p *packageRun) end(failed bool) []failure {
	if !failed {
		return nil
	}
	if !p.ended || len(p.failed) == 0 || defect(p.outputs[""].String()) != "" {
		var output strings.Builder
		for _, of := range p.outputs { // of the tests that did not pass
			output.WriteString(of.String())
		}
		return []failure{{pkg: p.name, output: output.String()}}
	}
	var failures []failure
	for _, test := range p.failed {
		failures = append(failures, failure{p.name, test, p.outputs[test].String()})
	}
	return failures
}
