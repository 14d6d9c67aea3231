package buntx_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/uptrace/bun"
	"github.com/uptrace/bun/dialect/pgdialect"
	"github.com/uptrace/bun/driver/pgdriver"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/examples/jointest"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/orm/buntx"
)

const tables = "create table deposits (cents integer); create table entries (id serial primary key, cents integer)"

var (
	deposited = handlers.Event[int]{Topic: "deposits", Type: "account.deposited"}
	errUndo   = errors.New("undo")
)

type Deposit struct{ Cents int }

type Entry struct{ Cents int }

func TestMain(m *testing.M) { testkit.WithExamples(m).Run() }

func TestEventsAndEffectsShareTheirTransactionsWithBun(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{Setup: tables, RollBackFirst: true})
	db := bun.NewDB(jointest.OwnPool(t, kit), pgdialect.New())
	require.NoError(t, kit.Consume("bookkeeping", handlers.ConsumerConfig{}, deposited.On(buntx.Handler(db, book))))

	deposit := func(ctx context.Context, tx bun.Tx) error { return write(ctx, tx, kit, 500) }
	kit.Commits(func() error { return db.RunInTx(t.Context(), nil, deposit) }, deposited.Type)
	require.ErrorIs(t, kit.RollsBack(func() error {
		return db.RunInTx(t.Context(), nil, func(ctx context.Context, tx bun.Tx) error { return errors.Join(deposit(ctx, tx), errUndo) })
	}), errUndo)
	require.ErrorIs(t, write(t.Context(), db, kit, 2), event.ErrNoTx)
	requireOneEntry(t, kit)
}

func write(ctx context.Context, tx bun.IDB, p handlers.Registrar, cents int) error {
	ctx, err := buntx.Context(ctx, tx)
	if err != nil {
		return err
	}
	if _, err := tx.NewInsert().Model(&Deposit{Cents: cents}).Exec(ctx); err != nil {
		return err
	}
	return deposited.Publish(ctx, p.Outbox(), cents)
}

func book(ctx context.Context, tx bun.Tx, cents int) error {
	err := tx.RunInTx(ctx, nil, func(ctx context.Context, tx bun.Tx) error {
		_, err := tx.NewInsert().Model(&Entry{Cents: -1}).Exec(ctx)
		return errors.Join(err, errUndo)
	})
	if errors.Is(err, errUndo) {
		_, err = tx.NewInsert().Model(&Entry{Cents: cents}).Exec(ctx)
	}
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

func TestBunKeepsItsIsolation(t *testing.T) {
	t.Parallel()
	jointest.KeepsOverlappingChanges(t, func(t *testing.T, kit *millracetest.Kit) jointest.Change {
		t.Helper()
		db := bun.NewDB(jointest.OwnPool(t, kit), pgdialect.New())
		return func(ctx context.Context, edit func(string) string) error {
			return buntx.Join(ctx, db, sql.LevelRepeatableRead, func(ctx context.Context, tx bun.Tx) error {
				var marks string
				if err := tx.NewRaw(jointest.Read).Scan(ctx, &marks); err != nil {
					return err
				}
				_, err := tx.ExecContext(ctx, jointest.Write+"?", edit(marks))
				return err
			})
		}
	})
}

func TestSharesTransactions(t *testing.T) {
	t.Parallel()
	jointest.SharesTransactions(t, func(t *testing.T, pool *sql.DB) jointest.Adapter {
		t.Helper()
		db := bun.NewDB(pool, pgdialect.New())
		run := func(ctx context.Context, tx bun.Tx, work jointest.Work) error {
			return work(ctx, func(statement string) error {
				_, err := tx.NewRaw(statement).Exec(ctx)
				return err
			})
		}
		return jointest.Adapter{
			Join: func(ctx context.Context, work jointest.Work) error {
				return buntx.Join(ctx, db, sql.LevelDefault, func(ctx context.Context, tx bun.Tx) error { return run(ctx, tx, work) })
			},
			Handler: func(work jointest.Work) func(context.Context, *sql.Tx, int) error {
				return buntx.Handler(db, func(ctx context.Context, tx bun.Tx, _ int) error { return run(ctx, tx, work) })
			},
		}
	})
}

type queryLog []string

func (*queryLog) BeforeQuery(ctx context.Context, _ *bun.QueryEvent) context.Context { return ctx }
func (l *queryLog) AfterQuery(_ context.Context, e *bun.QueryEvent)                  { *l = append(*l, e.Query) }

func TestATransactionHasTheSettingsOfItsDB(t *testing.T) {
	t.Parallel()
	var queries queryLog
	db := bun.NewDB(testkit.Migrated(t), pgdialect.New(), bun.WithDiscardUnknownColumns()).WithNamedArg("amount", 7).WithQueryHook(&queries)
	var entry Entry
	require.NoError(t, buntx.Join(t.Context(), db, sql.LevelDefault, func(ctx context.Context, tx bun.Tx) error {
		return tx.NewRaw("select ?amount as cents, 0 as unknown").Scan(ctx, &entry)
	}))
	require.Equal(t, 7, entry.Cents)
	require.Equal(t, queryLog{"select 7 as cents, 0 as unknown"}, queries)
	require.NoError(t, db.Ping(), "the pool is still open")
}

func TestBunOnItsOwnDriverBeginsAndJoins(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{Setup: tables, RollBackFirst: true})
	db := bun.NewDB(sql.OpenDB(pgdriver.NewConnector(pgdriver.WithDSN(kit.URL()))), pgdialect.New())
	defer db.Close()
	require.NoError(t, kit.Consume("bookkeeping", handlers.ConsumerConfig{}, deposited.On(buntx.Handler(db, book))))
	require.NoError(t, buntx.Join(t.Context(), db, sql.LevelDefault, func(ctx context.Context, tx bun.Tx) error { return write(ctx, tx, kit, 500) }))
	requireOneEntry(t, kit)
}
