package outbox_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pgxtx"
)

func poolOfOne(t *testing.T, driver, dsn string) *sql.DB {
	t.Helper()
	db, err := sql.Open(driver, dsn)
	require.NoError(t, err)
	db.SetMaxOpenConns(1)
	t.Cleanup(func() { require.NoError(t, db.Close()) })
	return db
}

func TestJoinTxAcceptsAnotherPoolOnlyWithTheSameDatabaseRoleAndPath(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	same := poolOfOne(t, "pgx", dsn)
	others := map[string]*sql.DB{
		"database": testkit.Migrated(t),
		"role":     poolOfOne(t, "pgx", testkit.As(t, dsn, migrations.Writer)),
		"set role": poolOfOne(t, "pgx", dsn+"&role=pg_read_all_data"),
		"path":     poolOfOne(t, "pgx", dsn+"&search_path=tenant"),
	}
	require.NoError(t, outbox.JoinTx(t.Context(), db, func(ctx context.Context, outer *sql.Tx) error {
		for name, other := range others {
			ran := func(context.Context, *sql.Tx) error { return errors.New("it ran") }
			require.ErrorContains(t, outbox.JoinTx(ctx, other, ran), "give both pools the same role and search_path", name)
			require.ErrorContains(t, outbox.CheckTx(ctx, other, outer), "another database", name)
		}
		testkit.Exec(t, outer, "set local search_path = millrace") // the pools still agree
		return outbox.JoinTx(ctx, same, func(ctx context.Context, tx *sql.Tx) error {
			require.Same(t, outer, tx)
			require.Error(t, outbox.CheckTx(ctx, others["database"], tx))
			return outbox.JoinTx(ctx, db, func(ctx context.Context, tx *sql.Tx) error { return outbox.CheckTx(ctx, same, tx) })
		})
	}))
}

func TestCheckTxChecksTheTransactionThatItIsGiven(t *testing.T) {
	t.Parallel()
	db, other := testkit.Migrated(t), testkit.Migrated(t)
	require.ErrorIs(t, outbox.CheckTx(t.Context(), db, nil), event.ErrNoTx)
	own, err := other.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	var kept context.Context
	var ended *sql.Tx
	require.NoError(t, outbox.JoinTx(t.Context(), db, func(ctx context.Context, tx *sql.Tx) error {
		kept, ended = ctx, tx
		require.ErrorContains(t, outbox.CheckTx(ctx, db, own), "another database")
		return outbox.CheckTx(ctx, other, own)
	}))
	require.NoError(t, own.Rollback())
	require.ErrorContains(t, outbox.CheckTx(kept, db, ended), "has returned")
}

// joinAfter joins a transaction of owner with db, after that transaction has run a statement.
func joinAfter(t *testing.T, owner *sql.DB, statement string, db *sql.DB) error {
	t.Helper()
	return outbox.JoinTx(t.Context(), owner, func(ctx context.Context, tx *sql.Tx) error {
		testkit.Exec(t, tx, statement)
		return outbox.JoinTx(ctx, db, func(context.Context, *sql.Tx) error { return nil })
	})
}

func TestATenantsPoolJoinsOnlyTheTransactionsOfThatTenant(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	for setting, values := range map[string][2]string{"search_path": {"acme", "globex"}, "role": {"pg_read_all_data", "pg_monitor"}} {
		tenant, set := poolOfOne(t, "pgx", dsn+"&"+setting+"="+values[0]), "set local "+setting+" = "
		for _, owner := range []*sql.DB{db, poolOfOne(t, "pgx", dsn)} {
			require.NoError(t, joinAfter(t, owner, set+values[0], tenant))
			require.ErrorContains(t, joinAfter(t, owner, set+values[1], tenant), "give both pools the same role")
			require.ErrorContains(t, joinAfter(t, owner, "select 1", tenant), "give both pools the same role")
		}
		require.NoError(t, joinAfter(t, db, set+values[1], poolOfOne(t, "pgx", dsn)), "these pools agree")
	}
}

func TestAPoolWithHooksJoinsOnlyItsOwnTransactions(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	config, err := pgxpool.ParseConfig(dsn)
	require.NoError(t, err)
	config.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
		_, err := conn.Exec(ctx, "set app.tenant = 'acme'")
		return err == nil, err
	}
	pool, err := pgxpool.NewWithConfig(t.Context(), config)
	require.NoError(t, err)
	t.Cleanup(pool.Close)
	hooked := pgxtx.OpenDB(pool)
	t.Cleanup(func() { require.NoError(t, hooked.Close()) })
	require.ErrorContains(t, joinAfter(t, db, "select 1", hooked), "may set a tenant")
	require.NoError(t, joinAfter(t, hooked, "select 1", hooked))
	require.NoError(t, joinAfter(t, hooked, "select 1", db))
}

func TestJoinTxAcceptsYourOwnTransactionUnderAnotherRole(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	tx, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	testkit.Exec(t, tx, "set local role pg_monitor")
	require.NoError(t, outbox.CheckTx(t.Context(), db, tx))
	require.NoError(t, tx.Rollback())
}
