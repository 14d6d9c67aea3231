package testkit

import (
	"fmt"
	"os"
	"testing"
)

// Example stands in for a test, which runnable examples do not have. Defer Done after you create one.
type Example struct {
	testing.TB
	cleanups []func()
}

// Name is the same for every example.
func (*Example) Name() string { return "example" }

// Helper does nothing.
func (*Example) Helper() {}

// Cleanup has Done call f.
func (e *Example) Cleanup(f func()) { e.cleanups = append(e.cleanups, f) }

// Logf does nothing: an example's output is compared.
func (*Example) Logf(string, ...any) {}

// Errorf says it on stderr.
func (*Example) Errorf(f string, a ...any) { fmt.Fprintf(os.Stderr, f, a...) }

// FailNow panics, which fails the example.
func (*Example) FailNow() { panic("example failed") }

// Done ends what the example has used, the last first.
func (e *Example) Done() {
	for len(e.cleanups) > 0 {
		last := len(e.cleanups) - 1
		cleanup := e.cleanups[last]
		e.cleanups = e.cleanups[:last]
		cleanup()
	}
}
