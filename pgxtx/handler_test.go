package pgxtx_test

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pgxtx"
)

func rollBack(ctx context.Context, tx pgx.Tx) error { return tx.Rollback(ctx) }

func ignoreError(ctx context.Context, tx pgx.Tx) error {
	_, _ = tx.Exec(ctx, "select 1/0")
	return nil
}

func leaveRows(ctx context.Context, tx pgx.Tx) error {
	_, err := tx.Query(ctx, "select generate_series(1, 10)") //nolint:sqlclosecheck // the mistake under test
	return err
}

func TestAHandlerUsesAllOfPgxInTheInboxsTransaction(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	for _, verdict := range []error{io.EOF, nil} {
		require.ErrorIs(t, s.handle("a", func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.CopyFrom(ctx, pgx.Identifier{"entry"}, []string{"id"}, pgx.CopyFromRows([][]any{{"copy"}}))
			require.NoError(t, err)
			_, err = tx.Prepare(ctx, "add", addEntry)
			require.NoError(t, err)
			var batch pgx.Batch
			batch.Queue("add", "batch")
			batch.Queue("select where false")
			results := tx.SendBatch(ctx, &batch)
			_, err = results.Exec()
			require.NoError(t, err)
			require.ErrorIs(t, results.QueryRow().Scan(), pgx.ErrNoRows)
			require.NoError(t, results.Close())
			require.NoError(t, pgx.BeginFunc(ctx, tx, func(part pgx.Tx) error { return add("kept")(ctx, part) }))
			part, err := tx.Begin(ctx)
			require.NoError(t, err)
			require.NoError(t, errors.Join(add("undone")(ctx, part), part.Rollback(ctx)))
			require.ErrorIs(t, add("late")(ctx, part), pgx.ErrTxClosed)
			objects := tx.LargeObjects()
			_, err = objects.Create(ctx, 0)
			require.NoError(t, err)
			require.NoError(t, event.QueueInsert(ctx, addEntry, "queued"))
			rows, err := tx.Query(ctx, "select count(*) from millrace.inbox")
			require.NoError(t, err)
			seen, err := pgx.CollectRows(rows, pgx.RowToMap)
			require.NoError(t, err)
			require.Equal(t, []map[string]any{{"count": int64(1)}}, seen)
			plain := paid("c")
			plain.SetContext(ctx)
			require.NoError(t, s.publisher.Publish("orders", pgxtx.InTx(ctx, paid("b"), tx), plain))
			return verdict
		}), verdict)
	}
	require.Equal(testkit.Promise(t), []string{"batch", "copy", "kept", "queued"}, s.entries())
	require.Equal(testkit.Promise(t), []string{"b", "c"}, s.events())
}

// mistakes are keyed by a part of their error.
var mistakes = map[string]work{
	"left rows or batch results open": leaveRows,
	"the transaction ended":           rollBack,
	"ignored an error":                ignoreError,
	"must not call Commit":            func(ctx context.Context, tx pgx.Tx) error { return tx.Commit(ctx) },
	"remove Batch.BeginTx": func(ctx context.Context, tx pgx.Tx) error {
		var batch pgx.Batch
		batch.BeginTx(pgx.TxOptions{})
		return tx.SendBatch(ctx, &batch).Close()
	},
	"conn busy": func(ctx context.Context, tx pgx.Tx) error {
		source := pgx.CopyFromFunc(func() ([]any, error) { return []any{"outer"}, add("inner")(ctx, tx) })
		_, err := tx.CopyFrom(ctx, pgx.Identifier{"entry"}, []string{"id"}, source)
		return err
	},
}

func TestAMistakeWithTheTransactionFailsOnlyItsOwnEvent(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	var good []string
	for text, mistake := range mistakes {
		bad := func(ctx context.Context, tx pgx.Tx) error { return cmp.Or(add("bad")(ctx, tx), mistake(ctx, tx)) }
		alone := s.handle("bad", bad)
		batch, err := inbox.NewBatch(s.store, inbox.BatchConfig{Size: 4, Wait: time.Minute})
		require.NoError(t, err)
		var others errgroup.Group
		for n := range 3 {
			id := fmt.Sprint(text, n)
			good = append(good, id)
			others.Go(func() error {
				_, err := batch.Once(t.Context(), delivered(id), effect(add(id)))
				return err
			})
		}
		_, shared := batch.Once(t.Context(), delivered("bad"), effect(bad))
		require.NoError(t, others.Wait(), text)
		for _, err := range []error{alone, shared} {
			require.ErrorContains(t, err, text)
			require.False(t, inbox.IsInfrastructure(err), err)
		}
	}
	require.ElementsMatch(testkit.Promise(t), good, s.entries())
}

func TestATransactionThatOutlivesItsHandlerIsClosed(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	var kept pgx.Tx
	require.NoError(t, s.handle("a", func(_ context.Context, tx pgx.Tx) error { kept = tx; return nil }))
	require.NoError(t, s.handle("b", func(ctx context.Context, _ pgx.Tx) error { // on the same connection
		require.ErrorIs(t, add("late")(ctx, kept), pgx.ErrTxClosed)
		require.ErrorIs(t, kept.QueryRow(ctx, "select").Scan(), pgx.ErrTxClosed)
		require.ErrorIs(t, kept.Rollback(ctx), pgx.ErrTxClosed)
		rows, _ := kept.Query(ctx, "select")
		_, err := pgx.CollectRows(rows, pgx.RowToMap)
		require.ErrorIs(t, err, pgx.ErrTxClosed)
		return nil
	}))
	require.ErrorIs(t, s.handle("c", func(ctx context.Context, tx pgx.Tx) error {
		require.NoError(t, tx.Rollback(ctx))
		return add("late")(ctx, tx)
	}), pgx.ErrTxClosed)
	require.Empty(testkit.Promise(t), s.entries())
}

func TestAPanicInACallbackOfPgxReachesTheCaller(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	var batch pgx.Batch
	batch.Queue("select").QueryRow(func(pgx.Row) error { panic("bug") })
	require.PanicsWithValue(t, "bug", func() {
		_ = s.handle("a", func(ctx context.Context, tx pgx.Tx) error { return tx.SendBatch(ctx, &batch).Close() })
	})
	require.NoError(t, s.handle("a", add("a")))
}

func TestAStatementOutOfTimeIsAFailedAttemptAndFreesTheOnlyConnection(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	const short = 50 * time.Millisecond
	for handler, statement := range map[time.Duration]time.Duration{short: time.Minute, time.Minute: short} {
		err := s.handleWithin(handler, "slow", func(ctx context.Context, tx pgx.Tx) error {
			ctx, cancel := context.WithTimeout(ctx, statement)
			defer cancel()
			_, err := tx.Exec(ctx, "select pg_sleep(5)")
			return err
		})
		require.ErrorIs(t, err, context.DeadlineExceeded)
		require.False(t, inbox.IsInfrastructure(err), err)
		require.NoError(t, s.handle(handler.String(), add("next")))
	}
}

func TestConnectionsLostWhileIdleFailNoEvent(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	s.connect(s.dsn+"&pool_max_conns=5&pool_min_conns=5", nil)
	require.Eventually(t, func() bool { return s.pool.Stat().IdleConns() == 5 }, time.Minute, time.Millisecond)
	const sessions = " from pg_stat_activity where datname = current_database() and application_name = 'shop'"
	require.Len(t, s.column("select pg_terminate_backend(pid)"+sessions), 5)
	require.Eventually(t, func() bool { return len(s.column("select pid"+sessions)) == 0 }, time.Minute, time.Millisecond)
	require.NoError(t, s.handle("a", add("a")))
}

func TestAHandlerThatWaitsForItsOwnPoolEndsInTimeAndNamesIt(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	err := s.handleWithin(250*time.Millisecond, "a", func(ctx context.Context, _ pgx.Tx) error { return s.pool.Ping(ctx) })
	require.ErrorContains(t, err, "raise MaxConns")
}

func TestHandlersLeaveConnectionsFreeAndReturnAllBeforeThePoolCloses(t *testing.T) {
	s := newShop(t)
	before := goleak.IgnoreCurrent()
	s.connect(s.dsn+"&pool_max_conns=4", nil)
	var running errgroup.Group
	for n := range 20 {
		running.Go(func() error {
			return s.handle(strconv.Itoa(n), func(ctx context.Context, _ pgx.Tx) error { return s.pool.Ping(ctx) })
		})
	}
	require.NoError(t, running.Wait())
	require.NoError(t, s.db.Close())
	s.pool.Close()
	goleak.VerifyNone(t, before)
}

func TestFromContextNamesTheRemedy(t *testing.T) {
	t.Parallel()
	_, err := pgxtx.FromContext(t.Context())
	require.ErrorIs(t, err, event.ErrNoTx)
	store, err := inbox.NewStore(testkit.Migrated(t), inbox.Config{})
	require.NoError(t, err)
	_, err = store.Once(t.Context(), delivered("a"), inbox.Limits{}, effect(add("a")))
	require.ErrorIs(t, err, pgxtx.ErrNotPGX)
	require.ErrorContains(t, err, "pgxtx.OpenDB")
}
