package postgres

import (
	"context"
	"errors"
	"runtime"
	"strings"
	"sync/atomic"
)

// PoolWatch is a context that finds out whether its end interrupted a wait for a pool.
//
// No pool says who waits, and each returns the context's own error. But a pool gets that error by calling Err, so PoolWatch looks at
// who calls. It does so only after the context has ended. A self-test notices if a pool renames its function.
type PoolWatch struct {
	context.Context //nolint:containedctx // it is a context

	asked, tooLate, inSQL, inPGX atomic.Bool
}

// Done notes a call that reaches database/sql after the end. That call asks for Err too, but has not waited.
func (w *PoolWatch) Done() <-chan struct{} {
	if w.Context.Err() != nil && strings.HasPrefix(callers(), sqlPool) {
		w.tooLate.Store(true)
	}
	return w.Context.Done()
}

// Err notes who asks for the error.
func (w *PoolWatch) Err() error {
	err := w.Context.Err()
	if err == nil {
		return nil
	}
	w.asked.Store(true)
	switch stack := callers(); {
	case strings.HasPrefix(stack, sqlPool) && !w.tooLate.Load(), strings.Contains(stack, ownPool):
		w.inSQL.Store(true)
	case strings.Contains(stack, pgxPool):
		w.inPGX.Store(true)
	}
	return err
}

// WaitedForSQL reports whether the work that returned err was waiting for a sql.DB when the context ended.
//
// A context that the work has derived with its own cancellation answers Err itself. The error decides then: a pool returns the
// context's error, and a network client returns a timeout of its own type.
func (w *PoolWatch) WaitedForSQL(err error) bool {
	if w.asked.Load() {
		return w.inSQL.Load()
	}
	timeout, _ := errors.AsType[interface {
		error
		Timeout() bool
	}](err)
	return timeout == context.DeadlineExceeded //nolint:errorlint // a timeout that wraps it must not match
}

// WaitedForPGX reports whether the work was waiting for a full pgxpool.Pool when the context ended.
func (w *PoolWatch) WaitedForPGX() bool { return w.inPGX.Load() }

// The functions that wait for a connection, as callers lists them.
const (
	sqlPool = "database/sql.(*DB).conn "
	ownPool = "/millrace/internal/database/postgres.acquire"
	pgxPool = "semaphore.(*Weighted).Acquire github.com/jackc/puddle/"
)

// callers lists the functions that called a method of PoolWatch, innermost first, each followed by a space. The runtime omits the
// generated methods of contexts that embed the PoolWatch.
func callers() string {
	var counters [2]uintptr
	var names strings.Builder
	frames := runtime.CallersFrames(counters[:runtime.Callers(3, counters[:])])
	for more := true; more; {
		var frame runtime.Frame
		frame, more = frames.Next()
		names.WriteString(frame.Function + " ")
	}
	return names.String()
}
