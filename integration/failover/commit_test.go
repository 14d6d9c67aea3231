package failover_test

import (
	"bytes"
	"context"
	"database/sql"
	"fmt"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgconn/ctxwatch"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/lib/pq"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/format/connstring"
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

// slowCommits makes the COMMIT of each order wait until it is cancelled, and then succeed.
const slowCommits = `
	create function await_cancel() returns trigger language plpgsql as $$
	begin
	  perform pg_sleep(60);
	  return null;
	exception when query_canceled then
	  begin -- PostgreSQL signals the process and then its group, so on a busy machine one request can cancel twice
	    perform pg_sleep(0.3);
	  exception when query_canceled then
	  end;
	  return null;
	end $$;
	create constraint trigger slow after insert on millrace.outbox initially deferred for each row execute function await_cancel()`

// cancelledCommits ends the context during a COMMIT that succeeds, with each driver that reads the answer. Each pool has one connection.
func cancelledCommits(t *testing.T, db *sql.DB, dsn string) map[string]error {
	t.Helper()
	testkit.Exec(t, db, slowCommits)
	onPQ, onPGX := testkit.Open(t, "postgres", dsn), cancellingPool(t, connstring.WithDefault(dsn, "pool_max_conns", "1"))
	onPQ.SetMaxOpenConns(1)
	adapted := pgxtx.OpenDB(onPGX)
	defer adapted.Close()
	results := map[string]error{}
	for name, call := range map[string]func(context.Context) error{
		"lib/pq": func(ctx context.Context) error { return outbox.JoinTx(ctx, onPQ, place("lib/pq")) },
		"OpenDB": func(ctx context.Context) error { return outbox.JoinTx(ctx, adapted, place("OpenDB")) },
		"pgxtx": func(ctx context.Context) error {
			return pgxtx.Join(ctx, onPGX, func(ctx context.Context, tx pgx.Tx) error {
				_, err := tx.Exec(ctx, insertOrder, "pgxtx")
				return err
			})
		},
	} {
		for try := 1; ; try++ { // on a busy machine, the cancel sometimes aborts the COMMIT despite the trigger
			ctx, cancel := context.WithCancel(t.Context())
			result := make(chan error, 1)
			go func() { result <- call(ctx) }()
			testkit.AwaitQuery(t, db, 1, patience, tick, "select count(*) from pg_stat_activity where datname = current_database() and wait_event = 'PgSleep'")
			cancel()
			results[name] = testkit.Receive(t, result)
			if testkit.Scan[int](t, db, "select count(*) from millrace.outbox") == len(results) {
				break
			}
			require.Error(testkit.Promise(t), results[name], "%s has confirmed a COMMIT that failed", name)
			require.Less(t, try, 5, "%s: %v", name, results[name])
		}
	}
	return results
}

func TestWithoutAStandbyACancelledCommitThatSucceedsIsConfirmed(t *testing.T) {
	t.Parallel()
	dsn := testkit.DSN(t)
	db := testkit.Open(t, "postgres", dsn)
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Shards: 1}))
	awaitUptime(t, db)
	for name, err := range cancelledCommits(t, db, dsn) {
		require.NoError(t, err, name)
	}
}

// hangingUp is a connection that ends a context when it has sent a COMMIT, as a client would that hangs up at that moment.
type hangingUp struct {
	net.Conn
	hangUp *atomic.Pointer[context.CancelFunc]
}

func (c hangingUp) Write(b []byte) (int, error) {
	n, err := c.Conn.Write(b)
	if bytes.HasSuffix(bytes.ToLower(b), []byte("commit\x00")) {
		(*c.hangUp.Load())()
	}
	return n, err
}

type hangingUpDialer struct {
	hangUp atomic.Pointer[context.CancelFunc]
}

func (d *hangingUpDialer) DialContext(ctx context.Context, network, address string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(ctx, network, address)
	return hangingUp{conn, &d.hangUp}, err
}

func (d *hangingUpDialer) Dial(network, address string) (net.Conn, error) {
	return d.DialContext(context.Background(), network, address)
}

func (d *hangingUpDialer) DialTimeout(network, address string, _ time.Duration) (net.Conn, error) {
	return d.Dial(network, address)
}

func TestAClientThatHangsUpDuringAnOrdinaryCommitGetsItsSuccess(t *testing.T) {
	t.Parallel()
	pair, dialer := newPair(t), &hangingUpDialer{}
	connector, err := pq.NewConnector(pair.DSN)
	require.NoError(t, err)
	connector.Dialer(dialer)
	onPQ := sql.OpenDB(connector)
	defer onPQ.Close()
	config, err := pgxpool.ParseConfig(pair.DSN)
	require.NoError(t, err)
	config.ConnConfig.DialFunc = dialer.DialContext
	onPGX, err := pgxpool.NewWithConfig(t.Context(), config)
	require.NoError(t, err)
	defer onPGX.Close()
	adapted := pgxtx.OpenDB(onPGX)
	defer adapted.Close()

	var confirmed []string
	for name, call := range map[string]func(ctx context.Context, id string) error{
		"lib/pq": func(ctx context.Context, id string) error { return outbox.JoinTx(ctx, onPQ, place(id)) },
		"OpenDB": func(ctx context.Context, id string) error { return outbox.JoinTx(ctx, adapted, place(id)) },
		"pgxtx": func(ctx context.Context, id string) error {
			return pgxtx.Join(ctx, onPGX, func(ctx context.Context, tx pgx.Tx) error {
				_, err := tx.Exec(ctx, insertOrder, id)
				return err
			})
		},
	} {
		for try := 1; ; try++ { // on a busy machine, a COMMIT can take longer than half a second
			id := fmt.Sprint(name, try)
			ctx, cancel := context.WithCancel(t.Context())
			dialer.hangUp.Store(&cancel)
			err := call(ctx, id)
			require.Error(t, ctx.Err(), "the client has not hung up")
			if err == nil {
				confirmed = append(confirmed, id)
				break
			}
			require.Less(t, try, 5, "%s: %v", name, err)
		}
	}
	pair.FailOver()
	require.Subset(testkit.Promise(t), testkit.Column[string](t, pair.DB, "select event_id from millrace.outbox"), confirmed)
}

// The COMMIT could have gone to the old primary, and only the question about a standby to the promoted server.
func TestAPromotedServerConfirmsNoCancelledCommit(t *testing.T) {
	t.Parallel()
	pair := newPair(t)
	pair.FailOver()
	testkit.AwaitQuery(t, pair.DB, 0, patience, tick, "select length(current_setting('synchronous_standby_names'))")
	awaitUptime(t, pair.DB)
	for name, err := range cancelledCommits(t, pair.DB, pair.DSN) {
		require.ErrorIs(t, err, outbox.ErrOutcomeUnknown, name)
	}
}

// awaitUptime waits until the server is too old to have started during a COMMIT of the test.
func awaitUptime(t *testing.T, db *sql.DB) {
	t.Helper()
	testkit.AwaitQuery(t, db, 1, patience, tick, "select count(*) where pg_postmaster_start_time() < now() - interval '2 s'")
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
