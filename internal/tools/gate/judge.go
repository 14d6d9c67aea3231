package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"path"
	"regexp"
	"slices"
)

const (
	mostAgain = 10 // failed tests that run again; more failures are no coincidence
	slowest   = 10 // tests whose time is printed
)

// flake is a test that failed and then passed.
type flake struct {
	failed failure
	passed string // the output of the second run
}

// judge runs the tests of the packages and returns an error unless every test has passed in the end.
func judge(ctx context.Context, packages []string, out io.Writer) ([]flake, error) {
	guarded, err := guaranteeTests()
	if err != nil {
		return nil, err
	}
	first, err := goTest(ctx, out, packages...)
	if err != nil {
		return nil, err
	}
	if len(first.passed) == 0 && len(first.failures) == 0 {
		return nil, errors.New("no test ran")
	}
	slices.SortFunc(first.passed, func(a, b event) int { return cmp.Compare(b.Elapsed, a.Elapsed) })
	for _, test := range first.passed[:min(len(first.passed), slowest)] {
		fmt.Fprintf(out, "slowest: %5.1f s  %s %s\n", test.Elapsed, path.Base(test.Package), test.Test)
	}
	if len(first.failures) > mostAgain {
		return nil, fmt.Errorf("%d tests failed, too many to run them again", len(first.failures))
	}
	var flaky []flake
	var errs []error
	for _, f := range first.failures {
		if reason := f.final(guarded); reason != "" {
			errs = append(errs, fmt.Errorf("%s: %s", f.name(), reason))
			continue
		}
		fmt.Fprintf(out, "\n%s runs again alone\n", f.name())
		again, err := goTest(ctx, out, "-count=1", "-run=^"+regexp.QuoteMeta(f.test)+"$", f.pkg)
		switch {
		case err != nil:
			errs = append(errs, fmt.Errorf("%s: %w", f.name(), err))
		case len(again.failures) > 0:
			errs = append(errs, fmt.Errorf("%s failed twice", f.name()))
		case len(again.passed) == 0:
			errs = append(errs, fmt.Errorf("%s did not run again", f.name()))
		default:
			flaky = append(flaky, flake{f, again.output})
		}
	}
	fmt.Fprintf(out, "%d passed, %d failed\n", len(first.passed)+len(flaky), len(errs))
	return flaky, errors.Join(errs...)
}
