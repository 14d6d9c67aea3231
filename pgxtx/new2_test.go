package pgxtx_test

import (
	"context"
	"errors"
	"net"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/database/nesting"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pgxtx"
)

func new2(t *testing.T, address string, options pgxpool.Options) *pgxpool.Pool {
	t.Helper()
	pool, err := pgxpool.New2(t.Context(), address, options)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	return pool
}

// onNew2 moves the shop's inbox to a pool of pgxpool.New2.
func (s *shop) onNew2(pool *pgxpool.Pool) {
	db := pgxtx.OpenDB(pool)
	s.t.Cleanup(func() { require.NoError(s.t, db.Close()) })
	store, err := inbox.NewStore(db, inbox.Config{})
	require.NoError(s.t, err)
	s.pool, s.db, s.store = pool, db, store
}

func TestJoinComparesThePoolsOfBothConstructors(t *testing.T) {
	t.Parallel()
	_, here := testkit.Database(t)
	_, there := testkit.Database(t)
	pools := func(address string) []*pgxpool.Pool {
		first, err := pgxpool.New(t.Context(), address)
		require.NoError(t, err)
		t.Cleanup(first.Close)
		return []*pgxpool.Pool{first, new2(t, address, pgxpool.Options{}), new2(t, address+"&pool_max_conns=2&connect_timeout=30", pgxpool.Options{})}
	}
	same, others := pools(here), append(pools(there), pools(here+"&search_path=tenant")...)
	nothing := func(context.Context, pgx.Tx) error { return nil }
	for _, begun := range same {
		require.NoError(t, pgx.BeginFunc(t.Context(), begun, func(tx pgx.Tx) error {
			ctx := pgxtx.ContextWithTx(t.Context(), tx)
			var errs []error
			for _, pool := range same {
				errs = append(errs, pgxtx.Join(ctx, pool, nothing))
			}
			for _, pool := range others {
				require.ErrorIs(t, pgxtx.Join(ctx, pool, nothing), nesting.ErrOtherDatabase)
			}
			return errors.Join(errs...)
		}))
	}
}

func TestBeginTravelsWithTheInboxRowOnAPoolOfNew2(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	var writes atomic.Int64
	options := pgxpool.Options{MaxConns: 1, ShouldPing: func(context.Context, pgxpool.ShouldPingParams) bool { return false }}
	options.Connection.DialFunc = func(ctx context.Context, network, address string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, network, address)
		return countedConn{conn, &writes}, err
	}
	s.onNew2(new2(t, s.dsn, options))
	require.NoError(t, errors.Join(s.handle("a", add("a")), s.handle("b", add("b"))))
	before := writes.Load()
	require.NoError(t, s.handle("c", add("c")))
	require.EqualValues(t, 3, writes.Load()-before, "the inbox row, the handler's statement and COMMIT")

	s.onNew2(new2(t, s.dsn+"&default_query_exec_mode=exec&pool_max_conns=1", pgxpool.Options{}))
	require.NoError(t, errors.Join(s.handle("d", add("d")), s.handle("e", add("e"))))
	require.Empty(t, testkit.Column[string](t, s.db, "select statement from pg_prepared_statements where not from_sql"), "a pooler would lose them")
}

func TestAFailedLoginOfNew2IsNoRefusalOfItsHook(t *testing.T) {
	t.Parallel()
	s := newShop(t)
	options := pgxpool.Options{PrepareConn: setTenant, AfterRelease: func(*pgx.Conn) bool { return false }}
	options.Connection.PasswordProvider = func(ctx context.Context, _ pgconn.ConnectionInfo) (string, error) {
		if ctx.Value(tenantKey{}) != nil { // by chance, only this event's logins fail
			return "", errors.New("the vault is busy")
		}
		config, err := pgx.ParseConfig(s.dsn)
		if err != nil {
			return "", err
		}
		return config.Password, nil
	}
	s.onNew2(new2(t, s.dsn, options))
	_, err := s.store.Once(context.WithValue(t.Context(), tenantKey{}, "a"), delivered("e"), inbox.Limits{}, effect(add("e")))
	require.ErrorContains(t, err, "the vault is busy")
	require.True(t, inbox.IsInfrastructure(err), err)
}
