package pgxtx_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

type tenantKey struct{}

func setTenant(ctx context.Context, conn *pgx.Conn) (bool, error) {
	tenant, _ := ctx.Value(tenantKey{}).(string)
	_, err := conn.Exec(ctx, "select set_config('app.tenant', $1, false)", tenant)
	return err == nil, err
}

func withPrepareConn(c *pgxpool.Config) { c.PrepareConn = setTenant }

// hookedShop has a pool of four connections.
func hookedShop(t *testing.T, hook func(*pgxpool.Config)) *shop {
	t.Helper()
	s := &shop{t: t}
	s.admin, s.dsn = testkit.MigratedDatabase(t)
	config, err := pgxpool.ParseConfig(s.dsn + "&pool_max_conns=4")
	require.NoError(t, err)
	hook(config)
	s.open(config)
	return s
}

// serveTenants runs n handlers and n requests, 16 at a time. Each reads a table with row-level security.
func (s *shop) serveTenants(n int64) {
	testkit.Exec(s.t, s.admin, `create table secret as select i::text as tenant from generate_series(0, 6) i;
		alter table secret enable row level security;
		create policy own on secret using (tenant = current_setting('app.tenant'));
		create view visible as select string_agg(tenant, ',') from secret;
		alter view visible owner to pg_read_all_data`) // a superuser would bypass the policy
	var next, own atomic.Int64
	var callers sync.WaitGroup
	for range 16 {
		callers.Go(func() {
			for i := next.Add(1); i <= 2*n; i = next.Add(1) {
				var seen sql.NullString
				var err error
				tenant := fmt.Sprint(i % 7)
				if ctx := context.WithValue(s.t.Context(), tenantKey{}, tenant); i%2 == 0 {
					err = s.db.QueryRowContext(ctx, "table visible").Scan(&seen)
				} else {
					_, err = s.store.Once(ctx, delivered(fmt.Sprint(i)), inbox.Limits{}, func(ctx context.Context, tx *sql.Tx) error {
						return tx.QueryRowContext(ctx, "table visible").Scan(&seen)
					})
				}
				if assert.NoError(s.t, err) && seen.String == tenant {
					own.Add(1)
				}
			}
		})
	}
	callers.Wait()
	require.Equal(testkit.Promise(s.t), 2*n, own.Load(), "callers that saw only their own tenant")
}

func TestEachCallerGetsTheTenantOfItsContext(t *testing.T) {
	t.Parallel()
	hookedShop(t, withPrepareConn).serveTenants(100)
	hookedShop(t, func(c *pgxpool.Config) {
		c.BeforeAcquire = func(ctx context.Context, conn *pgx.Conn) bool { //nolint:staticcheck // users still have it
			_, err := setTenant(ctx, conn)
			return err == nil
		}
	}).serveTenants(100)
}

func TestAfterReleaseRunsBetweenAnyTwoCallers(t *testing.T) {
	t.Parallel()
	s := hookedShop(t, func(c *pgxpool.Config) {
		c.AfterRelease = func(conn *pgx.Conn) bool {
			_, err := conn.Exec(context.Background(), "reset app.tenant")
			return err == nil
		}
	})
	var callers sync.WaitGroup
	for range 50 {
		callers.Go(func() {
			var tenants string
			err := s.db.QueryRow("select set_config('app.tenant', concat(current_setting('app.tenant', true), 'a'), false)").Scan(&tenants)
			assert.Equal(t, "a", tenants, err)
		})
	}
	callers.Wait()
}

func TestAHookCostsNoRoundTripOfMillrace(t *testing.T) {
	t.Parallel()
	var w wire
	s := hookedShop(t, func(c *pgxpool.Config) {
		c.MaxConns, c.ConnConfig.DialFunc = 1, w.dial
		c.ShouldPing = func(context.Context, pgxpool.ShouldPingParams) bool { return false }
		c.PrepareConn = func(context.Context, *pgx.Conn) (bool, error) { return true, nil }
	})
	testkit.Exec(t, s.admin, "create table entry (id text)")
	for _, id := range []string{"a", "b", "c"} {
		w.trips.Store(0)
		require.NoError(t, s.handle(id, add(id)))
	}
	require.EqualValues(t, 3, w.trips.Load())
}

func TestAFullPoolWithHooksIsRecognised(t *testing.T) {
	t.Parallel()
	s := hookedShop(t, withPrepareConn)
	require.Equal(t, 4, postgres.PoolLimit(s.db))
	for range 3 {
		conn, err := s.pool.Acquire(t.Context())
		require.NoError(t, err)
		t.Cleanup(conn.Release)
	}
	require.False(t, postgres.Exhausted(s.db))
	err := s.handleWithin(time.Second, "starved", func(ctx context.Context, _ pgx.Tx) error {
		if !postgres.Exhausted(s.db) {
			return errors.New("the pool does not count as full")
		}
		ctx, cancel := context.WithCancel(ctx) // it hides who waits
		defer cancel()
		return s.db.PingContext(ctx)
	})
	require.ErrorIs(t, err, inbox.ErrInfrastructure, "the attempt does not count")
	require.ErrorContains(t, err, "raise MaxConns")
}

func TestAHooksRefusalCountsOnlyWhileOtherTransactionsCanBegin(t *testing.T) {
	t.Parallel()
	refused := errors.New("refused")
	for name, c := range map[string]struct {
		refuse func(ofTenant bool, call int64) error
		outage bool
		ran    bool
	}{
		"one tenant": {refuse: func(ofTenant bool, _ int64) error { return map[bool]error{true: refused}[ofTenant] }},
		"everybody":  {refuse: func(bool, int64) error { return refused }, outage: true},
		"an outage that ends meanwhile": {
			refuse: func(_ bool, call int64) error { return map[int64]error{1: refused}[call] }, ran: true,
		},
		"a lost connection": {
			refuse: func(ofTenant bool, _ int64) error { return map[bool]error{true: io.ErrUnexpectedEOF}[ofTenant] }, outage: true,
		},
		"a hook that asks to wait": {
			refuse: func(ofTenant bool, _ int64) error { return map[bool]error{true: inbox.ErrInfrastructure}[ofTenant] }, outage: true,
		},
	} {
		var calls atomic.Int64
		s := hookedShop(t, func(config *pgxpool.Config) {
			config.PrepareConn = func(ctx context.Context, _ *pgx.Conn) (bool, error) {
				return true, c.refuse(ctx.Value(tenantKey{}) != nil, calls.Add(1))
			}
		})
		ran := false
		_, err := s.store.Once(context.WithValue(t.Context(), tenantKey{}, "a"), delivered("e"), inbox.Limits{}, func(context.Context, *sql.Tx) error {
			ran = true
			return nil
		})
		require.Equal(t, c.ran, ran, name)
		require.Equal(t, c.ran, err == nil, name)
		require.Equal(t, c.outage, inbox.IsInfrastructure(err), name)
	}
}
