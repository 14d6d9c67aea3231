//go:build gate

package postgres_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

const hasSession = "select exists (select from pg_stat_activity where pid = $1)"

func TestAConnectionWhoseSocketWasClosedLeavesItsPool(t *testing.T) {
	t.Parallel()
	admin, dsn := testkit.Database(t)
	// The driver does not wait on the socket, as when lib/pq waits for the answer to its cancel request.
	outstay := func(db *sql.DB) {
		ctx, cancel := context.WithCancel(t.Context())
		require.NoError(t, postgres.OnConn(ctx, db, func(ctx context.Context, conn *sql.Conn) error {
			var pid int
			err := conn.QueryRowContext(ctx, "select pg_backend_pid()").Scan(&pid)
			cancel()
			require.Eventually(t, func() bool { return !testkit.Scan[bool](t, admin, hasSession, pid) }, patience, 20*time.Millisecond)
			return err
		}))
	}
	for _, kind := range []string{"postgres", "pgx"} {
		db := open(t, kind, dsn)
		outstay(db)
		require.NoError(t, db.Close(), kind)
	}

	pool, err := pgxpool.New(t.Context(), dsn+"&pool_max_conns=1")
	require.NoError(t, err)
	defer pool.Close()
	db := postgres.OpenOn(pool)
	defer db.Close()
	outstay(db)
	require.NoError(t, pool.Ping(t.Context()))
}

func TestTheConnectorKeepsTheIdleConnectionOfACancelledStatement(t *testing.T) {
	t.Parallel()
	admin, dsn := testkit.Database(t)
	db := open(t, "connector", dsn)
	db.SetMaxOpenConns(1)
	pid := testkit.Scan[int](t, db, "select pg_backend_pid()")
	statement, err := db.PrepareContext(t.Context(), "select pg_sleep(60)")
	require.NoError(t, err)
	defer statement.Close()
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func(statement *sql.Stmt) {
		_, err := statement.ExecContext(ctx)
		ended <- err
	}(statement)
	require.Eventually(t, func() bool {
		return testkit.Scan[bool](t, admin, "select exists (select from pg_stat_activity where pid = $1 and wait_event = 'PgSleep')", pid)
	}, patience, 20*time.Millisecond)
	cancel()
	require.Error(t, <-ended)
	testkit.Never(t, func() bool {
		return !testkit.Scan[bool](t, admin, hasSession, pid) && db.Stats().Idle > 0
	}, 2*postgres.Grace, 100*time.Millisecond)
	require.NoError(t, db.Close())
}
