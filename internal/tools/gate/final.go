package main

import (
	"errors"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strings"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// guaranteesPage names the tests that check each guarantee.
const guaranteesPage = "integration/guarantees.md"

var (
	testName = regexp.MustCompile(`\bTest[A-Z]\w*`)
	crash    = regexp.MustCompile(`(?m)^\s*(panic|fatal error): `) // indented if a test has logged the output of its child process
)

// final says why the failure gets no second run, or returns "".
func (f failure) final(guarded []string) string {
	switch reason := defect(f.output); {
	case reason != "":
		return reason
	case f.test == "":
		return "the test program failed outside its tests"
	case slices.Contains(guarded, f.test):
		return "it checks a guarantee of " + guaranteesPage
	}
	return ""
}

// defect names a failure in the output that a slow machine does not explain, or returns "".
func defect(output string) string {
	switch {
	case strings.Contains(output, "WARNING: DATA RACE"), strings.Contains(output, "race detected during execution of test"):
		return "the race detector has found something"
	case strings.Contains(output, testkit.Broken):
		return testkit.Broken
	case strings.Contains(output, "[build failed]"), strings.Contains(output, "[setup failed]"):
		return "it does not compile"
	case strings.Contains(output, "found unexpected goroutines"):
		return "it leaked goroutines"
	case crash.MatchString(output):
		return "it crashed"
	}
	return ""
}

// guaranteeTests returns the tests that guaranteesPage names. It searches from the working directory upwards, because the gate also
// runs in the modules below the root. Outside the repository, it returns no tests.
func guaranteeTests() ([]string, error) {
	dir, err := os.Getwd()
	if err != nil {
		return nil, err
	}
	for below := ""; dir != below; below, dir = dir, filepath.Dir(dir) {
		if page, err := os.ReadFile(filepath.Join(dir, guaranteesPage)); !errors.Is(err, os.ErrNotExist) {
			return testName.FindAllString(string(page), -1), err
		}
	}
	return nil, nil
}
