package pgxtx_test

import (
	"context"
	"database/sql"
	"net"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pgxtx"
)

// session is an inbox on a pool of one connection, whose writes to the server are counted.
type session struct {
	*testing.T
	admin, db *sql.DB
	store     *inbox.Store
	writes    atomic.Int64
}

type countedConn struct {
	net.Conn
	writes *atomic.Int64
}

func (c countedConn) Write(p []byte) (int, error) {
	c.writes.Add(1)
	return c.Conn.Write(p)
}

func newSession(t *testing.T) *session {
	t.Helper()
	t.Parallel()
	admin, dsn := testkit.MigratedDatabase(t)
	s := &session{T: t, admin: admin}
	config, err := pgxpool.ParseConfig(dsn + "&pool_max_conns=1")
	require.NoError(t, err)
	config.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
	config.ConnConfig.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return countedConn{conn, &s.writes}, err
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	s.db = pgxtx.OpenDB(pool)
	t.Cleanup(func() { s.db.Close() })
	s.store, err = inbox.NewStore(s.db, inbox.Config{Isolation: inbox.Serializable})
	require.NoError(t, err)
	return s
}

// handle handles events with one statement each, which checks the transaction's settings.
func (s *session) handle(want inbox.Outcome, ids ...string) {
	s.Helper()
	for _, id := range ids {
		outcome, err := s.store.Once(s.Context(), delivered(id), inbox.Limits{}, func(_ context.Context, tx *sql.Tx) error {
			require.Equal(s, "serializable 10s 45s on", testkit.Scan[string](s, tx, `select string_agg(current_setting(name), ' ')
				from unnest('{transaction_isolation, lock_timeout, idle_in_transaction_session_timeout, synchronous_commit}'::text[]) name -- `+id[:1]))
			return nil
		})
		require.NoError(s, err)
		require.Equal(s, want, outcome)
	}
}

func TestBeginTravelsWithTheInboxRow(t *testing.T) {
	s := newSession(t)
	for id, commits := range map[string]string{"a": "on", "b": "off"} {
		testkit.Exec(t, s.db, "set synchronous_commit = "+commits)
		s.handle(inbox.Applied, id+"1", id+"2", id+"3")
		before := s.writes.Load()
		s.handle(inbox.Applied, id+"4")
		require.EqualValues(t, 3, s.writes.Load()-before, "the inbox row, the handler's statement and COMMIT")
	}
	s.handle(inbox.Duplicate, "a1", "b4")
}

func TestAnOpeningSurvivesItsSession(t *testing.T) {
	s := newSession(t)
	s.handle(inbox.Applied, "a1", "a2")
	testkit.Exec(t, s.db, "deallocate all")
	s.handle(inbox.Applied, "b1", "b2")
	testkit.Exec(t, s.admin, "select pg_terminate_backend($1, 30000)", testkit.Scan[int](t, s.db, "select pg_backend_pid()"))
	s.handle(inbox.Applied, "c1", "c2")
}

func TestAnOpeningKeepsTheLockLimit(t *testing.T) {
	s := newSession(t)
	for _, id := range []string{"unprepared", "prepared"} {
		migration := testkit.Begin(t, s.admin)
		testkit.Exec(t, migration, "lock table millrace.inbox")
		_, err := s.store.Once(t.Context(), delivered(id), inbox.Limits{LockTimeout: 10 * time.Millisecond}, nil)
		require.ErrorIs(t, err, inbox.ErrInfrastructure)
		require.Equal(t, "55P03", postgres.State(err))
		require.NoError(t, migration.Rollback())
		s.handle(inbox.Applied, id)
	}
}

func TestUsersGetTheConnectionOfPGX(t *testing.T) {
	s := newSession(t)
	s.db.SetMaxIdleConns(1)
	s.handle(inbox.Applied, "a1")
	conn, err := s.db.Conn(t.Context())
	require.NoError(t, err)
	require.NoError(t, conn.Raw(func(raw any) error {
		require.IsType(t, new(stdlib.Conn), raw)
		return nil
	}))
	require.NoError(t, conn.Close())
	s.handle(inbox.Applied, "a2") // on that idle connection
}
