package sqlxtx_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/jmoiron/sqlx"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/examples/jointest"
	sqlxtx "github.com/millrace-go/millrace/examples/orm/sqlx"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/millracetest"
)

const tables = "create table deposits (cents integer); create table entries (id serial primary key, cents integer)"

var (
	deposited = handlers.Event[int]{Topic: "deposits", Type: "account.deposited"}
	errUndo   = errors.New("undo")
)

type entry struct {
	Cents int `db:"amount"`
}

func TestEventsAndEffectsShareTheirTransactionsWithSQLX(t *testing.T) {
	kit := millracetest.New(t, millracetest.Config{Setup: tables, RollBackFirst: true})
	db := sqlx.NewDb(jointest.OwnPool(t, kit), "pgx")
	template, err := sqlxtx.NewTemplate(t.Context(), kit.DB(), db)
	require.NoError(t, err)
	require.NoError(t, kit.Consume("bookkeeping", handlers.ConsumerConfig{}, deposited.On(sqlxtx.Handler(template, book))))

	kit.Commits(func() error {
		tx := db.MustBegin()
		return errors.Join(write(t.Context(), tx, kit, 500), tx.Commit())
	}, deposited.Type)
	require.ErrorIs(t, kit.RollsBack(func() error {
		tx := db.MustBegin()
		return errors.Join(write(t.Context(), tx, kit, 1), tx.Rollback(), errUndo)
	}), errUndo)
	require.ErrorIs(t, write(t.Context(), db, kit, 2), event.ErrNoTx)
	requireOneEntry(t, kit)
}

func write(ctx context.Context, tx sqlx.ExtContext, p handlers.Registrar, cents int) error {
	ctx, err := sqlxtx.Context(ctx, tx)
	if err != nil {
		return err
	}
	if _, err := sqlx.NamedExecContext(ctx, tx, "insert into deposits values (:amount)", entry{cents}); err != nil {
		return err
	}
	return deposited.Publish(ctx, p.Outbox(), cents)
}

func book(ctx context.Context, tx *sqlx.Tx, cents int) error {
	_, err := tx.NamedExecContext(ctx, "insert into entries (cents) values (:amount)", entry{cents})
	return err
}

// requireOneEntry also shows that the handler's first attempt, which the kit rolls back, has left nothing.
func requireOneEntry(t *testing.T, kit *millracetest.Kit) {
	t.Helper()
	kit.Drain()
	var rows string
	require.NoError(t, kit.DB().QueryRow("select concat(array(table deposits), array(select cents from entries))").Scan(&rows))
	require.Equal(t, "{500}{500}", rows)
}

func TestSQLXKeepsItsIsolation(t *testing.T) {
	jointest.KeepsOverlappingChanges(t, func(t *testing.T, kit *millracetest.Kit) jointest.Change {
		t.Helper()
		template, err := sqlxtx.NewTemplate(t.Context(), kit.DB(), sqlx.NewDb(jointest.OwnPool(t, kit), "pgx"))
		require.NoError(t, err)
		return func(ctx context.Context, edit func(string) string) error {
			return sqlxtx.Join(ctx, template, sql.LevelRepeatableRead, func(ctx context.Context, tx *sqlx.Tx) error {
				var marks string
				if err := tx.GetContext(ctx, &marks, jointest.Read); err != nil {
					return err
				}
				_, err := tx.NamedExecContext(ctx, jointest.Write+":marks", map[string]any{"marks": edit(marks)})
				return err
			})
		}
	})
}
