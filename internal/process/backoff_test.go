package process_test

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/process/backoff"
)

// Retries to an unreachable broker must pause, and must continue until the caller's deadline.
func TestRetriesPauseAndEndWithTheirCaller(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
		defer cancel()
		away := errors.New("away")
		began := time.Now()
		var tries []time.Time
		err := backoff.Retry(ctx, func() (bool, error) {
			tries = append(tries, time.Now())
			return true, away
		})
		require.ErrorIs(t, err, away)
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.Equal(t, time.Minute, time.Since(began))
		for n := range tries[1:] {
			pause := tries[n+1].Sub(tries[n])
			require.GreaterOrEqual(t, pause, 10*time.Millisecond)
			require.LessOrEqual(t, pause, 1500*time.Millisecond)
		}
		require.GreaterOrEqual(t, len(tries), 40, "it backs off too far")
	})
}

func TestPausesDoubleUpToTheirLimitAndNeverOverflow(t *testing.T) {
	for failures, want := range map[int]time.Duration{0: time.Second, 3: 8 * time.Second, 6: time.Minute, 34: time.Minute, 1000: time.Minute} {
		require.Equal(t, want, backoff.Doubled(failures, time.Second, time.Minute), failures)
		require.InDelta(t, want*3/4, backoff.Jittered(failures, time.Second, time.Minute), float64(want/4), failures)
	}
}
