package inbox_test

import (
	"context"
	"database/sql"
	"strconv"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func unpreparedStore(t *testing.T, db *sql.DB) *inbox.Store {
	t.Helper()
	store, err := inbox.NewStore(db, inbox.Config{NoPrepare: true})
	require.NoError(t, err)
	return store
}

func markOnly(t *testing.T, store *inbox.Store, e inbox.Event) (inbox.Outcome, error) {
	return store.Once(t.Context(), e, inbox.Limits{LockTimeout: patience}, func(context.Context, *sql.Tx) error { return nil })
}

func requireMarked(t *testing.T, store *inbox.Store, e inbox.Event, expected inbox.Outcome) {
	t.Helper()
	outcome, err := markOnly(t, store, e)
	require.NoError(t, err)
	require.Equal(t, expected, outcome)
}

func TestEveryInsertOfAnInboxRowFollowsTheSameRule(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	for n, pool := range []*sql.DB{
		testkit.Open(t, "postgres", dsn), testkit.Open(t, "postgres", dsn+"&binary_parameters=yes"),
		testkit.Open(t, "pgx", dsn+"&default_query_exec_mode=exec"), testkit.Open(t, "pgx", dsn+"&default_query_exec_mode=cache_describe"),
		testkit.Open(t, "pgx", dsn+"&default_query_exec_mode=simple_protocol"),
	} {
		for _, way := range []string{"prepared", "unprepared", "batch"} {
			store, err := inbox.NewStore(pool, inbox.Config{NoPrepare: way == "unprepared"})
			require.NoError(t, err)
			batch, err := inbox.NewBatch(store, inbox.BatchConfig{Size: 2})
			require.NoError(t, err)
			consumer := way + strconv.Itoa(n)
			once := func(e inbox.Event, expected inbox.Outcome, failure error) {
				var outcome inbox.Outcome
				nothing := func(context.Context, *sql.Tx) error { return nil }
				if e.Consumer = consumer; way == "batch" {
					outcome, err = batch.Once(t.Context(), e, nothing)
				} else {
					outcome, err = store.Once(t.Context(), e, inbox.Limits{}, nothing)
				}
				require.ErrorIs(t, err, failure, "%s: %s", consumer, e.ID)
				require.Equal(t, expected, outcome, "%s: %s", consumer, e.ID)
			}
			parked, full, elsewhere := keyed("parked", "a"), keyed(`ä'\`, "b"), keyed("elsewhere", "a")
			parked.Consumer, elsewhere.Delivery.Topic = consumer, "refunds"
			full.Attempts, full.Delivery.Timestamp = 3, time.UnixMilli(1234)
			once(keyed("early", "a"), inbox.Applied, nil) // the key is blocked only for other consumers
			park(t, store, parked)
			once(full, inbox.Applied, nil)
			once(inbox.Event{ID: "bare"}, inbox.Applied, nil)
			once(elsewhere, inbox.Applied, nil)
			once(keyed("behind", "a"), 0, inbox.ErrBlocked)
			once(full, inbox.Duplicate, nil)
			full.Payload = nil
			once(full, 0, inbox.ErrPayloadMismatch)
		}
	}
	require.Len(t, testkit.Column[string](t, db, `select distinct to_jsonb(i) - '{consumer,created_at,updated_at,xid}'::text[]
		from millrace.inbox i where state = 'done'`), 4, "all ways store the same rows")
}

func TestAnUnpreparedInsertWaitsForTheSameEventWithinItsLimit(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	store := unpreparedStore(t, db)
	for id, c := range map[string]struct {
		first  error
		second inbox.Outcome
	}{"commits": {nil, inbox.Duplicate}, "fails": {errEffect, inbox.Applied}} {
		var outcome inbox.Outcome
		waited := make(chan error, 1)
		_, err := store.Once(t.Context(), paid(id), inbox.Limits{}, func(context.Context, *sql.Tx) error {
			_, err := store.Once(t.Context(), paid(id), inbox.Limits{LockTimeout: time.Millisecond}, nil)
			require.ErrorIs(t, err, inbox.ErrInfrastructure)
			require.Equal(t, postgres.LockNotAvailable, postgres.State(err))
			go func() {
				outcome, err = markOnly(t, store, paid(id))
				waited <- err
			}()
			testkit.AwaitLocks(t, db, 1)
			return c.first
		})
		require.ErrorIs(t, err, c.first)
		require.NoError(t, testkit.Receive(t, waited))
		require.Equal(t, c.second, outcome)
	}
}

func TestAnUnpreparedInsertLeavesTheHandlerOnlyItsLimits(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	db.SetMaxOpenConns(1)
	testkit.Exec(t, db, "set statement_timeout = '21s'; set synchronous_commit = off")
	const show = `select string_agg(current_setting(name), ' ') from unnest('{idle_in_transaction_session_timeout, lock_timeout,
		synchronous_commit, enable_seqscan, plan_cache_mode, millrace.handling}'::text[]) name`
	_, err := unpreparedStore(t, db).Once(t.Context(), paid("e-1"), inbox.Limits{}, func(_ context.Context, tx *sql.Tx) error {
		require.Equal(t, "45s 7s on on auto on", testkit.Scan[string](t, tx, show))
		return nil
	})
	require.NoError(t, err)
	require.Equal(t, "0 0 off on auto ", testkit.Scan[string](t, db, show))
}

func TestAnUnpreparedInsertHasThePrivilegesOfItsRole(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, "revoke all on all functions in schema millrace from public")
	as := func(purpose migrations.Purpose) *inbox.Store {
		return unpreparedStore(t, testkit.Open(t, "pgx", testkit.As(t, dsn, purpose)))
	}
	_, err := markOnly(t, as(migrations.Writer), paid("e-1"))
	require.ErrorIs(t, err, inbox.ErrInfrastructure)
	require.ErrorContains(t, err, "permission denied for table inbox")
	requireMarked(t, as(migrations.Consumer), paid("e-1"), inbox.Applied)
}

func TestAnUnpreparedInsertThatWasPlannedForEmptyTablesScansNone(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, "alter table millrace.inbox_key set (autovacuum_enabled = off); analyze millrace.inbox, millrace.inbox_key")
	session := testkit.Open(t, "pgx", dsn)
	session.SetMaxOpenConns(1)
	store := unpreparedStore(t, session)
	for n := range 10 {
		requireMarked(t, store, keyed(strconv.Itoa(n), "a"), inbox.Applied)
	}
	testkit.Exec(t, db, `insert into millrace.inbox_key select 'projection', 'orders', n::text::bytea from generate_series(1, 1000) n;
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash) select consumer, key_hash, 'done', topic, '' from millrace.inbox_key`)
	_, err := store.Once(t.Context(), keyed("late", "a"), inbox.Limits{}, func(_ context.Context, tx *sql.Tx) error {
		require.Zero(t, testkit.Scan[int](t, tx, "select sum(seq_tup_read + idx_tup_fetch) from pg_stat_xact_user_tables where relname in ('inbox', 'inbox_key')"))
		return nil
	})
	require.NoError(t, err)
}
