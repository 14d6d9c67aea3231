package failover_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pgxtx"
	"github.com/millrace-go/millrace/pipeline"
)

// cancellingPool behaves like lib/pq when a context ends: it asks the server to cancel, and reads the answer.
func cancellingPool(t *testing.T, dsn string) *pgxpool.Pool {
	t.Helper()
	config, err := pgxpool.ParseConfig(dsn)
	require.NoError(t, err)
	config.ConnConfig.BuildContextWatcherHandler = func(conn *pgconn.PgConn) ctxwatch.Handler {
		return &pgconn.CancelRequestContextWatcherHandler{Conn: conn, DeadlineDelay: patience}
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return pool
}

func TestACommitThatTheStandbyLacksIsNotConfirmed(t *testing.T) {
	t.Parallel()
	pair := newPair(t)
	pool := cancellingPool(t, pair.DSN)
	require.NoError(t, outbox.JoinTx(t.Context(), pair.DB, place("confirmed")))
	pair.CutOff()

	for _, driver := range drivers {
		db := testkit.Open(t, driver, pair.DSN)
		err := cancelled(t, pair, func(ctx context.Context) error { return outbox.JoinTx(ctx, db, place(driver)) })
		require.ErrorIs(testkit.Promise(t), err, outbox.ErrOutcomeUnknown, driver)
	}
	err := cancelled(t, pair, func(ctx context.Context) error {
		return pgxtx.Join(ctx, pool, func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, insertOrder, "pool")
			return err
		})
	})
	require.ErrorIs(testkit.Promise(t), err, outbox.ErrOutcomeUnknown)

	store, err := inbox.NewStore(testkit.Open(t, "postgres", pair.DSN), inbox.Config{})
	require.NoError(t, err)
	for _, delivery := range []string{"first", "duplicate"} {
		err = cancelled(t, pair, func(ctx context.Context) error {
			_, err := store.Once(ctx, inbox.Event{Consumer: "billing", ID: "confirmed"}, inbox.Limits{}, place("follow-up"))
			return err
		})
		require.ErrorIs(testkit.Promise(t), err, inbox.ErrInfrastructure, "the %s delivery would be acknowledged", delivery)
	}
	err = cancelled(t, pair, func(ctx context.Context) error {
		_, err := store.Bury(ctx, inbox.Event{Consumer: "billing", ID: "dead"}, inbox.Death{Class: inbox.ClassPermanent, LastError: "broken"}, nil)
		return err
	})
	require.ErrorIs(testkit.Promise(t), err, inbox.ErrOutcomeUnknown)

	require.Equal(t, 5, testkit.Scan[int](t, pair.DB, "select count(*) from millrace.outbox"), "the primary has them all")
	pair.FailOver()
	require.Equal(testkit.Promise(t), []string{"confirmed"}, testkit.Column[string](t, pair.DB, "select event_id from millrace.outbox"))
}

func TestAStoredEventIsConfirmedOnlyOnceTheStandbyHasIt(t *testing.T) {
	t.Parallel()
	pair := newPair(t)
	writer, reader := testkit.As(t, pair.DSN, migrations.Writer), testkit.As(t, pair.DSN, migrations.Reconcile)
	questions := map[string]func(context.Context) error{}
	lookup := func(db *sql.DB) func(context.Context) error {
		return func(ctx context.Context) error {
			outcome, err := outbox.Lookup(ctx, db, "doubtful")
			assert.Equal(t, err == nil, outcome.Committed)
			return err
		}
	}
	for _, driver := range drivers {
		db := testkit.Open(t, driver, writer+"&synchronous_commit=off")
		p, err := pipeline.New(db, pipeline.Config{Broker: pipeline.Postgres}, nil)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, p.Close()) })
		questions["Lookup on "+driver] = lookup(db)
		questions["a reader's Lookup on "+driver] = lookup(testkit.Open(t, driver, reader+"&default_transaction_read_only=on"))
		questions["Publish on "+driver] = func(ctx context.Context) error {
			return p.JoinTx(ctx, func(ctx context.Context, _ *sql.Tx) error {
				return p.Publisher().Publish("orders", order(ctx, "doubtful"))
			})
		}
		questions["PublishNew on "+driver] = func(ctx context.Context) error {
			return p.JoinTx(ctx, func(ctx context.Context, _ *sql.Tx) error {
				_, err := p.Outbox().PublishNew("orders", order(ctx, "doubtful"))
				return err
			})
		}
	}
	back := pair.CutOff()
	defer back()
	onPrimaryAlone(t, pair, insertOrder, "doubtful")

	for name, ask := range questions {
		t.Run(name, func(t *testing.T) { require.Error(testkit.Promise(t), cancelled(t, pair, ask)) })
	}
	outcome, err := outbox.Lookup(t.Context(), pair.DB, "never written")
	require.NoError(t, err, "this answer needs no standby")
	require.False(t, outcome.Committed)
	require.NoError(t, lookup(testkit.Open(t, "pgx", writer+"&synchronous_commit=local"))(t.Context()), "this role has chosen not to wait")

	back()
	for name, ask := range questions {
		require.NoError(t, ask(t.Context()), name)
	}
	require.Equal(testkit.Promise(t), 1, testkit.Scan[int](t, pair.DB, "select count(*) from millrace.outbox"))
}
