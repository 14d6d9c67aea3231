//go:build gate

package failover_test

import (
	"context"
	"database/sql"
	"io"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/commandconn"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pgxtx"
	"github.com/millrace-go/millrace/pipeline"
)

func open(t *testing.T, dsn string) *pipeline.Pipeline {
	t.Helper()
	p, err := pipeline.Open(t.Context(), dsn, pipeline.Config{Broker: pipeline.Postgres, ConsumeOnly: true}, watermill.NopLogger{})
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, p.Close()) })
	return p
}

// fill leaves several idle connections in a pool.
func fill(t *testing.T, pool *pgxpool.Pool) *pgxpool.Pool {
	t.Helper()
	for range 3 {
		conn, err := pool.Acquire(t.Context())
		require.NoError(t, err)
		defer conn.Release()
	}
	return pool
}

// leadingToAStandby returns a pair after a switchover, whose name has not moved yet.
func leadingToAStandby(t *testing.T) *testkit.Pair {
	t.Helper()
	pair := newPair(t)
	require.NoError(t, open(t, pair.DSN).Close()) // stores the broker
	pair.Promote()
	pair.Rejoin()
	return pair
}

func TestWritesFollowANameThatMovesLate(t *testing.T) {
	t.Parallel()
	pair := leadingToAStandby(t)
	ctx := t.Context()
	joinTx := func(db *sql.DB) func(string) error {
		require.NoError(t, db.PingContext(ctx))
		return func(id string) error { return outbox.JoinTx(ctx, db, place(id)) }
	}
	opened, pool := open(t, pair.DSN), fill(t, cancellingPool(t, pair.DSN))
	fill(t, opened.Pool())
	reconnecting := pgxtx.OpenDB(fill(t, cancellingPool(t, pair.DSN)))
	writers := map[string]func(id string) error{
		"JoinTx on lib/pq":                joinTx(testkit.Open(t, "postgres", pair.DSN)),
		"JoinTx on pgx":                   joinTx(testkit.Open(t, "pgx", pair.DSN)),
		"JoinTx on a team's pool":         joinTx(pgxtx.OpenDB(fill(t, cancellingPool(t, pair.DSN)))),
		"JoinTx on a pool that pgx wraps": joinTx(stdlib.OpenDBFromPool(cancellingPool(t, pair.DSN))),
		"pgxtx.Join": func(id string) error {
			return pgxtx.Join(ctx, pool, func(ctx context.Context, tx pgx.Tx) error {
				_, err := tx.Exec(ctx, insertOrder, id)
				return err
			})
		},
		"a team's statement on Open's pool": func(id string) error {
			_, err := opened.DB().ExecContext(ctx, insertOrder, id)
			return err
		},
		"a team's statement and Reconnect": func(id string) error {
			_, err := reconnecting.ExecContext(ctx, insertOrder, id)
			assert.NoError(t, outbox.Reconnect(ctx, reconnecting))
			return err
		},
	}
	reader := open(t, pair.DSN+"&target_session_attrs=standby&pool_max_conns=1&pool_max_conn_idle_time=1h")
	pair.MoveName()

	for name, write := range writers {
		require.True(t, outbox.IsReadOnly(write(name)), name)
		require.NoError(t, write(name), name)
	}
	for range 2 {
		require.NoError(t, reader.JoinTx(ctx, func(_ context.Context, tx *sql.Tx) error {
			require.True(t, testkit.Scan[bool](t, tx, "select pg_is_in_recovery()"), "a pool that only reads stays")
			return nil
		}))
	}
}

func TestASessionOutlivesItsRefusedWrite(t *testing.T) {
	t.Parallel()
	pair := leadingToAStandby(t)
	tx := testkit.Begin(t, open(t, pair.DSN).DB())
	testkit.Exec(t, tx, "savepoint optional")
	require.True(t, outbox.IsReadOnly(place("refused")(t.Context(), tx)))
	testkit.Exec(t, tx, "rollback to optional")
	require.NoError(t, tx.Commit())
}

func TestAFullPoolLeavesTheStandbyAndFailsNoRead(t *testing.T) {
	t.Parallel()
	t.Run("a team's statement", func(t *testing.T) {
		switchOverWithAFullPool(t, func(db *sql.DB, id string) error {
			_, err := db.ExecContext(t.Context(), insertOrder, id)
			return err
		})
	})
	t.Run("JoinTx", func(t *testing.T) {
		switchOverWithAFullPool(t, func(db *sql.DB, id string) error { return outbox.JoinTx(t.Context(), db, place(id)) })
	})
}

func switchOverWithAFullPool(t *testing.T, write func(db *sql.DB, id string) error) {
	t.Helper()
	pair := leadingToAStandby(t)
	db := open(t, pair.DSN+"&pool_max_conns=2").DB()
	const callers = 8
	var refused, arrived atomic.Int32
	var running sync.WaitGroup
	defer running.Wait()
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	for range callers {
		running.Go(func() {
			arrive := sync.OnceFunc(func() { arrived.Add(1) })
			for ctx.Err() == nil {
				if _, err := db.ExecContext(t.Context(), "select 1"); !assert.NoError(t, err) {
					return
				}
				if err := write(db, watermill.NewUUID()); outbox.IsReadOnly(err) {
					refused.Add(1)
				} else if assert.NoError(t, err) {
					arrive()
				}
			}
		})
	}
	testkit.Eventually(t, func() bool { return refused.Load() >= 200 }, patience, tick)
	pair.MoveName()
	testkit.Eventually(t, func() bool { return arrived.Load() == callers }, patience, tick, "writes still go to the standby")
	testkit.Eventually(t, func() bool {
		expired := db.Stats().MaxLifetimeClosed
		testkit.Exec(t, db, "select pg_sleep(0.05)")
		return db.Stats().MaxLifetimeClosed == expired
	}, patience, tick, "connections still expire, so one slow login would stall all callers")
}

func TestAWriteInAReadOnlyTransactionClosesNoConnection(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	p := open(t, dsn+"&pool_max_conns=1&pool_max_conn_idle_time=1h")
	session := testkit.Scan[int](t, p.DB(), "select pg_backend_pid()")
	require.True(t, outbox.IsReadOnly(p.JoinTx(t.Context(), func(ctx context.Context, tx *sql.Tx) error {
		testkit.Exec(t, tx, "set transaction read only")
		return place("refused")(ctx, tx)
	})))
	require.Equal(t, session, testkit.Scan[int](t, p.DB(), "select pg_backend_pid()"))
}

// A host's whole time limit is 10 s, so a login that waits for that meets its deadline.
func TestALoginSkipsASilentHostAndWaitsForASlowOne(t *testing.T) {
	t.Parallel()
	pair := testkit.StartPair(t)
	dsn := strings.Replace(pair.DSN, "sslmode=disable", "sslmode=prefer", 1)
	lost, silent := testkit.NewProxy(t, dsn)
	lost.Silence()
	refusing := testkit.Listen(t, dsn, func(client net.Conn, _ string) { assert.NoError(t, client.Close()) })
	slow := testkit.Listen(t, dsn, func(client net.Conn, address string) {
		defer client.Close()
		<-time.After(2500 * time.Millisecond)
		if server, err := new(net.Dialer).DialContext(t.Context(), "tcp", address); err == nil {
			go func() {
				defer server.Close()
				_, _ = io.Copy(server, client) // the login shows any failure
			}()
			_, _ = io.Copy(client, server)
		}
	})
	var logins sync.WaitGroup
	defer logins.Wait()
	for name, c := range map[string]struct {
		address  string
		limit    time.Duration
		connects bool
	}{
		"silent":                {testkit.WithHostFirst(t, silent, dsn), 9 * time.Second, true},
		"slow":                  {testkit.WithHostFirst(t, slow, refusing), patience, true},
		"slow before a standby": {testkit.WithHostFirst(t, slow, pair.Standby.DSN()), patience, true},
		"slow and last":         {testkit.WithHostFirst(t, refusing, slow), patience, true},
		"slow with two names":   {testkit.WithHostFirst(t, strings.Replace(slow, "127.0.0.1", "localhost", 1), slow), patience, true},
		"slow and alone":        {slow, patience, true},
		"own timeout":           {testkit.WithHostFirst(t, silent, dsn) + "&connect_timeout=30", 4 * time.Second, false},
	} {
		config, err := postgres.ParseServicePool(c.address)
		require.NoError(t, err)
		pool, err := postgres.NewServicePool(t.Context(), config)
		require.NoError(t, err)
		t.Cleanup(pool.Close)
		single, err := postgres.OpenDB("pgx", c.address)
		require.NoError(t, err)
		for driver, db := range map[string]*sql.DB{
			"pool": postgres.OpenOn(pool), "pgx": single, "lib/pq": sql.OpenDB(postgres.Connector{Address: c.address}),
			"command": sql.OpenDB(commandconn.Connector{Address: c.address}),
		} {
			logins.Go(func() {
				defer db.Close()
				ctx, cancel := context.WithTimeout(t.Context(), c.limit)
				defer cancel()
				var primary bool
				err := db.QueryRowContext(ctx, "select not pg_is_in_recovery()").Scan(&primary)
				assert.Equal(t, c.connects, primary, "%s on %s: %v", name, driver, err)
			})
		}
	}
}
