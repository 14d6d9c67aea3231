package sqlxtx_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/jmoiron/sqlx"
	"github.com/jmoiron/sqlx/reflectx"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/examples/jointest"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/orm/sqlxtx"
)

const tables = "create table deposits (cents integer); create table entries (id serial primary key, cents integer)"

var (
	deposited = handlers.Event[int]{Topic: "deposits", Type: "account.deposited"}
	errUndo   = errors.New("undo")
)

type entry struct {
	Cents int `db:"amount"`
}

func TestMain(m *testing.M) { testkit.WithExamples(m).Run() }

func TestEventsAndEffectsShareTheirTransactionsWithSQLX(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{Setup: tables, RollBackFirst: true})
	db := sqlx.NewDb(jointest.OwnPool(t, kit), "pgx")
	require.NoError(t, kit.Consume("bookkeeping", handlers.ConsumerConfig{}, deposited.On(sqlxtx.Handler(db, book))))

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
	t.Parallel()
	jointest.KeepsOverlappingChanges(t, func(t *testing.T, kit *millracetest.Kit) jointest.Change {
		t.Helper()
		db := sqlx.NewDb(jointest.OwnPool(t, kit), "pgx")
		return func(ctx context.Context, edit func(string) string) error {
			return sqlxtx.Join(ctx, db, sql.LevelRepeatableRead, func(ctx context.Context, tx *sqlx.Tx) error {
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

func TestSharesTransactions(t *testing.T) {
	t.Parallel()
	jointest.SharesTransactions(t, func(t *testing.T, pool *sql.DB) jointest.Adapter {
		t.Helper()
		db := sqlx.NewDb(pool, "pgx")
		run := func(ctx context.Context, tx *sqlx.Tx, work jointest.Work) error {
			return work(ctx, func(statement string) error {
				_, err := tx.ExecContext(ctx, statement)
				return err
			})
		}
		return jointest.Adapter{
			Join: func(ctx context.Context, work jointest.Work) error {
				return sqlxtx.Join(ctx, db, sql.LevelDefault, func(ctx context.Context, tx *sqlx.Tx) error { return run(ctx, tx, work) })
			},
			Handler: func(work jointest.Work) func(context.Context, *sql.Tx, int) error {
				return sqlxtx.Handler(db, func(ctx context.Context, tx *sqlx.Tx, _ int) error { return run(ctx, tx, work) })
			},
		}
	})
}

func TestATransactionHasTheSettingsOfItsDB(t *testing.T) {
	t.Parallel()
	strict := sqlx.NewDb(testkit.Migrated(t), "postgres")
	strict.Mapper = reflectx.NewMapper("json")
	var row struct {
		Cents int `json:"amount"`
	}
	read := func(db *sqlx.DB) error {
		return sqlxtx.Join(t.Context(), db, sql.LevelDefault, func(ctx context.Context, tx *sqlx.Tx) error {
			return tx.GetContext(ctx, &row, tx.Rebind("select ?::integer as amount, 0 as unknown"), 7)
		})
	}
	require.ErrorContains(t, read(strict), "missing destination name unknown")
	require.NoError(t, read(strict.Unsafe()))
	require.Equal(t, 7, row.Cents)
}
