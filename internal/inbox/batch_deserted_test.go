package inbox_test

import (
	"context"
	"database/sql"
	"io"
	"sync"
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

// lateCalls are joined calls that an effect has left behind on other goroutines. Each has written a debit, and waits.
type lateCalls struct {
	mu      sync.Mutex
	waiting []func() error
}

func (c *lateCalls) start(ctx context.Context, t *testing.T, pool *sql.DB) {
	const book = "insert into effect (event_id) values ($1)"
	debited, resume, result := make(chan error, 1), make(chan struct{}), make(chan error, 1)
	go func() {
		result <- outbox.JoinTx(context.WithoutCancel(ctx), pool, func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, book, "debit")
			debited <- err
			<-resume
			_, err = tx.ExecContext(ctx, book, "credit")
			return err
		})
	}()
	assert.NoError(t, <-debited) //nolint:testifylint // an effect does not run on the test's goroutine
	c.mu.Lock()
	defer c.mu.Unlock()
	c.waiting = append(c.waiting, func() error {
		close(resume)
		return <-result
	})
}

// finish lets each call write its credit. All must fail.
func (c *lateCalls) finish(t *testing.T) {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, finish := range c.waiting {
		assert.Error(t, finish())
	}
	c.waiting = nil
}

// The event runs first without savepoints, and then with them. Each time, its goroutine continues during the next event's effect.
func TestAGoroutineThatOutlivesItsEffectWritesNothingIntoTheBatch(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		for _, verdict := range []error{nil, io.EOF} {
			r := newBatchRig(t, driver, inbox.BatchConfig{Size: 4})
			var calls lateCalls
			results := r.together(some(4), func(ctx context.Context, _ *sql.Tx, place int) error {
				if place != 2 {
					calls.finish(t)
					return nil
				}
				calls.start(ctx, t, r.pool)
				return verdict
			})
			calls.finish(t)
			require.Zero(testkit.Promise(t), r.count("select count(*) from effect where event_id in ('debit', 'credit')"))
			require.Equal(testkit.Promise(t), 3, r.effects())
			require.Equal(t, 3, r.rows())
			for _, done := range results {
				require.NotEqual(t, done.err == nil, done.outcome != inbox.Applied)
				require.False(t, inbox.IsInfrastructure(done.err), "the failure must count as an attempt")
			}
		}
	})
}

func TestAGoroutineThatOutlivesTheEffectOfASliceFailsTheSlice(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: 4})
		var calls lateCalls
		_, err := r.store.OnceAll(t.Context(), some(4), inbox.Limits{}, func(ctx context.Context, _ *sql.Tx, _ []int) error {
			calls.start(ctx, t, r.pool)
			return nil
		})
		calls.finish(t)
		require.Zero(testkit.Promise(t), r.effects())
		require.Zero(testkit.Promise(t), r.rows())
		require.ErrorContains(t, err, "another goroutine was writing")
	})
}
