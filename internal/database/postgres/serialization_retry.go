package postgres

import (
	"context"
	"database/sql"
	"math/rand/v2"
	"time"

	"github.com/millrace-go/millrace/internal/process/backoff"
)

const (
	// DefaultAttempts is how often a statement or a transaction runs before its serialization failure or deadlock is returned.
	DefaultAttempts = 30

	longestPause = 500 * time.Millisecond
)

// Repeat calls run until it returns anything but a serialization failure or a deadlock, at most attempts times. The pauses are random, so
// that two losers do not meet again. If ctx ends in a pause, Repeat returns the failure.
func Repeat(ctx context.Context, attempts int, run func() error) error {
	for failures := 0; ; failures++ {
		err := run()
		if err == nil || failures+1 >= attempts || State(err) != SerializationFailure && State(err) != Deadlock {
			return err
		}
		if backoff.Sleep(ctx, rand.N(backoff.Doubled(failures, 2*time.Millisecond, longestPause))) != nil {
			return err
		}
	}
}

// repeatOnPool repeats a statement that is a transaction of its own. Such a statement runs at the database's default isolation.
// Above read committed, it fails where it would otherwise wait for a row and look at it again.
func repeatOnPool(ctx context.Context, on Querier, run func() error) error {
	if _, ok := on.(*sql.DB); ok {
		return Repeat(ctx, DefaultAttempts, run)
	}
	return run()
}
