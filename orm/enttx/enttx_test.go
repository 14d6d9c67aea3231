package enttx_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"entgo.io/ent/dialect"
	entsql "entgo.io/ent/dialect/sql"
	"entgo.io/ent/dialect/sql/sqlgraph"
	"entgo.io/ent/schema/field"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/examples/jointest"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/orm/enttx"
	"github.com/millrace-go/millrace/outbox"
)

const tables = "create table deposits (cents integer); create table entries (id serial primary key, cents integer)"

var (
	deposited = handlers.Event[int]{Topic: "deposits", Type: "account.deposited"}
	errUndo   = errors.New("undo")
)

func TestMain(m *testing.M) { testkit.WithExamples(m).Run() }

// The test calls package sqlgraph as a generated client does, which spares this repository thousands of generated lines.
func TestEventsAndEffectsShareTheirTransactionsWithEnt(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{Setup: tables, RollBackFirst: true})
	driver := enttx.NewDriver(jointest.OwnPool(t, kit))
	require.NoError(t, kit.Consume("bookkeeping", handlers.ConsumerConfig{}, deposited.On(func(ctx context.Context, _ *sql.Tx, cents int) error {
		return book(ctx, driver, cents)
	})))

	deposit := func(ctx context.Context, _ *sql.Tx) error {
		if err := deposited.Publish(ctx, kit.Outbox(), 500); err != nil {
			return err
		}
		return driver.Exec(ctx, "insert into deposits values ($1)", []any{500}, nil)
	}
	kit.Commits(func() error { return outbox.JoinTx(t.Context(), kit.DB(), deposit) }, deposited.Type)
	require.ErrorIs(t, kit.RollsBack(func() error {
		return outbox.JoinTx(t.Context(), kit.DB(), func(ctx context.Context, tx *sql.Tx) error { return errors.Join(deposit(ctx, tx), errUndo) })
	}), errUndo)
	require.ErrorIs(t, deposit(t.Context(), nil), event.ErrNoTx)
	requireOneEntry(t, kit)
}

func book(ctx context.Context, driver dialect.Driver, cents int) error {
	create := sqlgraph.NewCreateSpec("entries", sqlgraph.NewFieldSpec("id", field.TypeInt))
	create.SetField("cents", field.TypeInt, 0)
	if err := sqlgraph.CreateNode(ctx, driver, create); err != nil {
		return err
	}
	update := sqlgraph.NewUpdateSpec("entries", []string{"id", "cents"}, create.ID)
	update.SetField("cents", field.TypeInt, cents)
	if err := sqlgraph.UpdateNode(ctx, driver, update); err != nil { // it begins and commits a transaction
		return err
	}
	undone, err := driver.Tx(ctx)
	if err != nil {
		return err
	}
	return errors.Join(undone.Exec(ctx, "delete from entries", []any{}, nil), undone.Rollback())
}

// requireOneEntry also shows that the handler's first attempt, which the kit rolls back, has left nothing.
func requireOneEntry(t *testing.T, kit *millracetest.Kit) {
	t.Helper()
	kit.Drain()
	var rows string
	require.NoError(t, kit.DB().QueryRow("select concat(array(table deposits), array(select cents from entries))").Scan(&rows))
	require.Equal(t, "{500}{500}", rows)
}

func TestEntKeepsItsIsolation(t *testing.T) {
	t.Parallel()
	jointest.KeepsOverlappingChanges(t, func(t *testing.T, kit *millracetest.Kit) jointest.Change {
		t.Helper()
		driver := enttx.NewDriver(jointest.OwnPool(t, kit))
		return func(ctx context.Context, edit func(string) string) error {
			tx, err := driver.BeginTx(ctx, &sql.TxOptions{Isolation: sql.LevelRepeatableRead})
			if err != nil {
				return err
			}
			if err := changeForm(ctx, tx, edit); err != nil {
				return errors.Join(err, tx.Rollback())
			}
			return tx.Commit()
		}
	})
}

func changeForm(ctx context.Context, tx dialect.Tx, edit func(string) string) error {
	var rows entsql.Rows
	if err := tx.Query(ctx, jointest.Read, []any{}, &rows); err != nil {
		return err
	}
	marks, err := entsql.ScanString(rows)
	if err := errors.Join(err, rows.Close()); err != nil {
		return err
	}
	return tx.Exec(ctx, jointest.Write+"$1", []any{edit(marks)}, nil)
}

func TestSharesTransactions(t *testing.T) {
	t.Parallel()
	jointest.SharesTransactions(t, func(t *testing.T, pool *sql.DB) jointest.Adapter {
		t.Helper()
		driver := enttx.NewDriver(pool)
		run := func(ctx context.Context, work jointest.Work) error {
			return work(ctx, func(statement string) error {
				return driver.Exec(ctx, statement, []any{}, nil)
			})
		}
		return jointest.Adapter{
			Join: func(ctx context.Context, work jointest.Work) error {
				return enttx.Join(ctx, driver, sql.LevelDefault, func(ctx context.Context) error { return run(ctx, work) })
			},
			Handler: func(work jointest.Work) func(context.Context, *sql.Tx, int) error {
				return enttx.Handler(driver, func(ctx context.Context, _ int) error { return run(ctx, work) })
			},
		}
	})
}

func TestTheDriverRunsNothingInATransactionThatItMustNotJoin(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	refuses := func(ctx context.Context, driver *enttx.Driver, reason string) {
		t.Helper()
		require.ErrorContains(t, driver.Exec(ctx, "select 1", []any{}, nil), reason)
		require.ErrorContains(t, driver.Query(ctx, "select 1", []any{}, &entsql.Rows{}), reason)
		_, err := driver.ExecContext(ctx, "select 1")
		require.ErrorContains(t, err, reason)
		_, err = driver.Tx(ctx)
		require.ErrorContains(t, err, reason)
	}
	own, other := enttx.NewDriver(db), enttx.NewDriver(testkit.Migrated(t))
	var kept context.Context
	require.NoError(t, enttx.Join(t.Context(), own, sql.LevelDefault, func(ctx context.Context) error {
		kept = context.WithoutCancel(ctx)
		refuses(ctx, other, "another database")
		return nil
	}))
	refuses(kept, own, "has returned")
}

func TestRawStatementsFollowTheirContext(t *testing.T) {
	t.Parallel()
	driver := enttx.NewDriver(testkit.Migrated(t))
	count := func(ctx context.Context) int {
		rows, err := driver.QueryContext(ctx, "select count(*) from deposits")
		require.NoError(t, err)
		defer rows.Close()
		n, err := entsql.ScanInt(rows)
		require.NoError(t, errors.Join(err, rows.Err()))
		return n
	}
	_, err := driver.ExecContext(t.Context(), tables)
	require.NoError(t, err)
	require.NoError(t, enttx.Join(t.Context(), driver, sql.LevelDefault, func(ctx context.Context) error {
		_, err := driver.ExecContext(ctx, "insert into deposits values (1)")
		require.Equal(t, []int{1, 0}, []int{count(ctx), count(t.Context())})
		return err
	}))
}
