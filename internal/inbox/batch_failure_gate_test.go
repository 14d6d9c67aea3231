//go:build gate

package inbox_test

import (
	"context"
	"database/sql"
	"runtime"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAFailureInABatchIsUndoneAlone(t *testing.T) {
	kinds := map[string]func(ctx context.Context, tx *sql.Tx) error{
		"error":  func(context.Context, *sql.Tx) error { return errEffect },
		"panic":  func(context.Context, *sql.Tx) error { panic("x") },
		"goexit": func(context.Context, *sql.Tx) error { runtime.Goexit(); return nil },
		"sql":    func(ctx context.Context, tx *sql.Tx) error { _, err := tx.ExecContext(ctx, "select 1/0"); return err },
		"queued": func(ctx context.Context, _ *sql.Tx) error {
			return event.QueueInsert(ctx, "insert into effect (position) values ($1)", "one")
		},
		"ignored": func(ctx context.Context, tx *sql.Tx) error { _, _ = tx.ExecContext(ctx, "select 1/0"); return nil },
		"time":    func(ctx context.Context, _ *sql.Tx) error { <-ctx.Done(); return errEffect },
	}
	for kind, fail := range kinds {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			forDrivers(t, func(t *testing.T, driver string) {
				config := inbox.BatchConfig{Size: 5}
				if kind == "time" {
					config.Limits.HandlerTimeout = 300 * time.Millisecond
				}
				for _, position := range []int{1, 3, 5} {
					r := newBatchRig(t, driver, config)
					r.failsAlone(kind, position, fail) // without savepoints at first,
					r.failsAlone(kind, position, fail) // with savepoints after that
				}
			})
		})
	}
}

// failsAlone handles five events at once. The effect that runs at the given position fails.
func (r *batchRig) failsAlone(kind string, position int, fail effect) {
	t := r.t
	testkit.Exec(t, r.db, "truncate effect, millrace.inbox")
	var failed string
	results := r.together(some(5), func(ctx context.Context, tx *sql.Tx, place int) error {
		if place == position {
			return fail(ctx, tx)
		}
		return nil
	})
	applied := 0
	for id, done := range results {
		if done.outcome == inbox.Applied {
			applied++
			continue
		}
		failed = id
		require.False(t, inbox.IsInfrastructure(done.err), "%v", done.err)
		switch kind {
		case "panic":
			require.Equal(t, "x", done.panicked)
		case "goexit":
			require.True(t, done.unwound)
		case "error":
			require.ErrorIs(t, done.err, errEffect)
		case "time":
			require.ErrorIs(t, done.err, context.DeadlineExceeded)
		default:
			require.Error(t, done.err)
		}
	}
	require.Equal(t, 4, applied)
	require.Equal(testkit.Promise(t), 4, r.effects())
	require.Equal(t, 1, r.transactions())
	require.Equal(t, 4, r.rows())
	require.Zero(t, r.count("select count(*) from millrace.inbox where event_id = $1", failed))

	alone, err := r.store.Once(t.Context(), paid(failed), inbox.Limits{}, func(context.Context, *sql.Tx) error { return nil })
	require.NoError(t, err)
	require.Equal(t, inbox.Applied, alone, "it can be tried again")
}

func TestAnEffectThatIgnoresAnErrorCondemnsNoOther(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: 2})
		var calls atomic.Int32
		ended := make(chan error, 2)
		for _, e := range some(2) {
			place := int32(0)
			go func() {
				_, err := r.batch.Once(t.Context(), e, func(ctx context.Context, tx *sql.Tx) error {
					if place == 0 {
						place = calls.Add(1)
					}
					_, err := tx.ExecContext(ctx, "select 1 / $1::int", place-1)
					if place == 1 || err == nil {
						return nil // of the first against the rules
					}
					return event.Permanent(err)
				})
				ended <- err
			}()
		}
		errs := []error{<-ended, <-ended}
		require.NotContains(t, []bool{event.IsPermanent(errs[0]), event.IsPermanent(errs[1])}, true)
		require.NotEqual(t, errs[0] == nil, errs[1] == nil)
		require.Equal(t, 1, r.rows())
	})
}
