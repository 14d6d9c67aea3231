// Command gate runs go test for .ci/run and tells a flaky test from a failing one.
//
//	GOFLAGS=-race gate -flaky flaky.txt ./outbox ./kafka
//
// It prints a line for each package, like go test, and the output of each test that failed. Every failed test then runs again alone.
// If it passes, it is flaky: both outputs go to the file, and the exit status stays 0. Some failures count at once, because a second run
// says nothing about them:
//
//   - any failure of a test that integration/guarantees.md names;
//   - an event that was lost, duplicated or reordered (testkit.Promise);
//   - a crash, a data race or a leaked goroutine;
//   - code that does not compile, or a run without tests.
//
// Flags of go test belong in GOFLAGS, so that the second run has them as well.
package main

import (
	"context"
	"errors"
	"flag"
	"fmt"
	"io"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	file := flag.String("flaky", "", "append what was flaky to this file")
	flag.Parse()
	ctx, cancel := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	status := gate(ctx, flag.Args(), *file, os.Stdout)
	cancel()
	os.Exit(status)
}

// gate returns the exit status.
func gate(ctx context.Context, packages []string, file string, out io.Writer) int {
	flaky, err := judge(ctx, packages, out)
	if err := errors.Join(err, report(flaky, file, out)); err != nil {
		fmt.Fprintln(out, "FAIL:", err)
		return 1
	}
	return 0
}

// report names the flaky tests and appends their outputs to the file.
func report(flaky []flake, file string, out io.Writer) error {
	if len(flaky) == 0 {
		return nil
	}
	if file != "" {
		appended, err := os.OpenFile(file, os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o644)
		if err != nil {
			return err
		}
		defer appended.Close()
		out = io.MultiWriter(out, appended)
	}
	for _, f := range flaky {
		_, err := fmt.Fprintf(out, "\nFLAKY %s\n--- it failed:\n%s--- it passed when it ran again alone:\n%s", f.failed.name(), f.failed.output, f.passed)
		if err != nil {
			return err
		}
	}
	return nil
}
