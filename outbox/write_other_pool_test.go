package outbox_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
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
