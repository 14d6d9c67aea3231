package inbox_test

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/base/sentinel"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAShutdownHandlesNoMemberThatHasNotBegun(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: 3})
		ctx, cancel := context.WithCancel(t.Context())
		defer cancel()
		var calls atomic.Int32
		begun, finish := make(chan struct{}, 3), make(chan struct{})
		var ended []<-chan result
		for _, e := range some(3) {
			ended = append(ended, r.once(ctx, e, func(context.Context, *sql.Tx) error {
				calls.Add(1)
				begun <- struct{}{}
				<-finish
				return nil
			}))
		}
		<-begun
		cancel()
		close(finish)
		notBegun := 0
		for _, ch := range ended {
			done := r.await(ch)
			if inbox.IsInfrastructure(done.err) {
				notBegun++
				continue
			}
			require.ErrorIs(t, done.err, context.Canceled, "a success after the cancellation does not count")
		}
		require.Equal(t, 2, notBegun)
		require.EqualValues(t, 1, calls.Load())
		require.Zero(t, r.effects())
		require.Zero(t, r.rows())
	})
}

func TestAShutdownEndsTheWaitForABatch(t *testing.T) {
	t.Parallel()
	r := newBatchRig(t, "pgx", inbox.BatchConfig{Size: 2})
	ctx, cancel := context.WithCancel(t.Context())
	ended := r.once(ctx, paid("left"), nil)
	cancel()
	require.True(t, inbox.IsInfrastructure(r.await(ended).err))
	for _, done := range r.together(some(2), nil) {
		require.Equal(t, inbox.Applied, done.outcome)
	}
	require.Equal(t, 2, r.rows())
}

func TestAShutdownEndsABatchThatWaitsForAConnection(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		r := newBatchRig(t, driver, inbox.BatchConfig{Size: 2})
		r.pool.SetMaxOpenConns(1)
		held, err := r.pool.Conn(t.Context())
		require.NoError(t, err)
		defer held.Close()
		ctx, cancel := context.WithCancel(t.Context())
		var ended []<-chan result
		for _, e := range some(2) {
			ended = append(ended, r.once(ctx, e, nil))
		}
		require.Eventually(t, func() bool { return r.pool.Stats().WaitCount > 0 }, patience, time.Millisecond)
		cancel()
		for _, ch := range ended {
			require.True(t, inbox.IsInfrastructure(r.await(ch).err))
		}
	})
}

func TestALostCommitOfAnotherTransactionFailsNoEventOfTheBatch(t *testing.T) {
	t.Parallel()
	r := newBatchRig(t, "pgx", inbox.BatchConfig{Size: 3})
	var failed atomic.Bool
	results := r.together(some(3), func(context.Context, *sql.Tx, int) error {
		if failed.Swap(true) {
			return nil
		}
		return errors.Join(sql.ErrTxDone, sentinel.New(sentinel.OutcomeUnknown, "of another package"))
	})
	for _, done := range results {
		require.Equal(t, result{outcome: inbox.Applied}, done)
	}
	require.Equal(testkit.Promise(t), 3, r.effects())
}
