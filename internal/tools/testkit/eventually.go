package testkit

import (
	"database/sql"
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

const (
	looksPerPatience = 4  // at the test's databases; a short wait costs no statement
	mostPatiences    = 10 // ends a wait beside writers that never stop
)

// Eventually checks the condition at each tick until it holds. A slow machine does not fail it: patience begins again whenever an
// event is sent or finished in one of the test's databases. The failure lists the events that are missing there.
//
// The condition runs in the caller's goroutine, so it may fail the test. If the time itself is the assertion, use require.Eventually.
func Eventually(t testing.TB, condition func() bool, patience, tick time.Duration, failure ...any) {
	t.Helper()
	EventuallyEqual(t, true, condition, patience, tick, failure...)
}

// EventuallyEqual works like Eventually, and waits until get returns want. Each change of that value counts as progress too.
func EventuallyEqual[T comparable](t testing.TB, want T, get func() T, patience, tick time.Duration, failure ...any) {
	t.Helper()
	got, settled, began := get(), 0, time.Now()
	moved, looked := began, began
	for ticks := time.Tick(tick); got != want; {
		<-ticks
		before, now := got, time.Now()
		if got = get(); got != before {
			moved = now
		}
		if got == want || now.Sub(looked) < patience/looksPerPatience {
			continue
		}
		looked = now
		count, missing := progress(t)
		if count > settled {
			settled, moved = count, now
		}
		if now.Sub(moved) >= patience || now.Sub(began) >= mostPatiences*patience {
			require.FailNow(t, fmt.Sprintf("got %v, want %v after %s; the last progress was %s ago\n%s",
				got, want, now.Sub(began).Round(tick), now.Sub(moved).Round(tick), missing), failure...)
		}
	}
}

// AwaitQuery works like EventuallyEqual, and waits until a query returns want. It repeats a query that fails.
func AwaitQuery[T comparable](t testing.TB, db *sql.DB, want T, patience, tick time.Duration, query string, args ...any) {
	t.Helper()
	EventuallyEqual(t, fmt.Sprint(want), func() string {
		var got T
		if err := db.QueryRowContext(t.Context(), query, args...).Scan(&got); err != nil {
			return err.Error()
		}
		return fmt.Sprint(got)
	}, patience, tick, "%s %v", query, args)
}
