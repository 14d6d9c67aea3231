package inbox_test

import (
	"context"
	"database/sql"
	"errors"
	"io"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/consumer/admission"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func admitted(id string, terms admission.Terms) inbox.Event {
	e := paid(id)
	e.Terms = terms
	return e
}

func TestARevokedEventTakesNoEffectAndLeavesNoRow(t *testing.T) {
	t.Parallel()
	r, reason := newBatchRig(t, "pgx", inbox.BatchConfig{Size: 2}), errors.New("the partition is lost")
	ctx, e := t.Context(), admitted("revoked", admission.Terms{Revoked: func() error { return reason }})
	_, err := r.store.Once(ctx, e, inbox.Limits{}, nothing)
	require.ErrorIs(t, err, reason)

	revoked, other := r.once(ctx, e, nil), r.once(ctx, paid("other"), nil)
	require.ErrorIs(t, r.await(revoked).err, reason)
	require.NoError(t, r.await(other).err)
	require.Equal(testkit.Promise(t), []int{1, 1}, []int{r.effects(), r.rows()})
}

func TestBeginTimeoutEndsTheWaitForAConnection(t *testing.T) {
	t.Parallel()
	r := newBatchRig(t, "pgx", inbox.BatchConfig{Size: 2})
	r.pool.SetMaxOpenConns(1)
	testkit.Begin(t, r.pool)
	terms := admission.Terms{BeginTimeout: time.Millisecond}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	_, err := r.store.Once(ctx, admitted("a", terms), inbox.Limits{}, nothing)
	require.ErrorIs(t, err, inbox.ErrInfrastructure)
	for _, member := range []<-chan result{r.once(ctx, admitted("a", terms), nil), r.once(ctx, admitted("b", terms), nil)} {
		require.ErrorIs(t, r.await(member).err, inbox.ErrInfrastructure)
	}
	require.NoError(t, ctx.Err())
}

func TestAnEventWithoutAHandlerWaitsForNoSlot(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	db.SetMaxOpenConns(2) // one slot
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	_, err := store.Once(t.Context(), paid("slow"), inbox.Limits{HandlerTimeout: time.Hour}, func(context.Context, *sql.Tx) error {
		_, err := store.Once(ctx, admitted("skipped", admission.Terms{NoHandler: true}), inbox.Limits{}, nothing)
		return err
	})
	require.NoError(t, err)
}

func TestOnlyALastingRefusalOfItsOwnConnectionIsAnEventsFailure(t *testing.T) {
	t.Parallel()
	type hookKey struct{}
	var refusesAll atomic.Bool
	closed := errors.New("the tenant is closed")
	_, dsn := testkit.MigratedDatabase(t)
	config, err := pgx.ParseConfig(dsn)
	require.NoError(t, err)
	db := stdlib.OpenDB(*config, stdlib.OptionBeforeConnect(func(ctx context.Context, _ *pgx.ConnConfig) error {
		if hook, ok := ctx.Value(hookKey{}).(func() error); ok {
			return hook()
		}
		if refusesAll.Load() {
			return closed
		}
		return nil
	}))
	defer db.Close()
	db.SetMaxIdleConns(0) // so the hook sees each caller
	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(t, err)
	refused := func(times int64, reason error) context.Context {
		var calls atomic.Int64
		return context.WithValue(t.Context(), hookKey{}, func() error {
			if calls.Add(1) > times {
				return nil
			}
			return reason
		})
	}
	deliver := func(ctx context.Context, id string) error {
		_, err := store.Once(ctx, paid(id), inbox.Limits{}, nothing)
		return err
	}
	require.NoError(t, deliver(t.Context(), "first"))
	require.NoError(t, deliver(refused(1, closed), "refused once"))
	require.ErrorIs(t, deliver(refused(100, io.EOF), "cut off"), inbox.ErrInfrastructure)

	err = deliver(refused(100, closed), "refused")
	require.ErrorIs(t, err, closed, "an effect never gets a connection past the hook")
	require.False(t, inbox.IsInfrastructure(err), "an outage would stop the partition for ever")
	_, err = store.Park(refused(100, closed), paid("refused"), failure, 0, inbox.Block)
	require.NoError(t, err)

	refusesAll.Store(true)
	require.ErrorIs(t, deliver(t.Context(), "outage"), inbox.ErrInfrastructure)
}
