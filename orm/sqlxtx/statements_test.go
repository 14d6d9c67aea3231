package sqlxtx_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/examples/jointest"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/orm/sqlxtx"
)

func TestSingleStatementsRunInTheHandlersTransaction(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{Setup: tables, RollBackFirst: true})
	db := sqlx.NewDb(jointest.OwnPool(t, kit), "pgx")
	require.NoError(t, kit.Consume("bookkeeping", handlers.ConsumerConfig{}, deposited.On(func(ctx context.Context, _ *sql.Tx, cents int) error {
		if _, err := sqlxtx.NamedExec(ctx, db, "insert into entries (cents) values (:amount)", entry{cents}); err != nil {
			return err
		}
		_, err := sqlxtx.Exec(ctx, db, "insert into entries table entries")
		assert.ErrorContains(t, err, "entries_pkey", "the handler continues after this failure")
		assert.Same(t, sql.ErrNoRows, sqlxtx.Get(ctx, db, new(int), "select 1 where false"), "callers compare with ==")

		var uncommitted []entry
		err = sqlxtx.Select(ctx, db, &uncommitted, "select cents as amount from entries")
		assert.Equal(t, []entry{{cents}}, uncommitted)
		return err
	})))

	result, err := sqlxtx.Exec(t.Context(), db, "insert into deposits values ($1)", 500) // outside a transaction, it commits
	require.NoError(t, err)
	rows, err := result.RowsAffected()
	require.NoError(t, err)
	require.EqualValues(t, 1, rows)
	require.NoError(t, sqlxtx.Join(t.Context(), db, sql.LevelDefault, func(ctx context.Context, _ *sqlx.Tx) error {
		return deposited.Publish(ctx, kit.Outbox(), 500)
	}))
	requireOneEntry(t, kit)
}
