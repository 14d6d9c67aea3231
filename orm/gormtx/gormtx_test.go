package gormtx_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/examples/jointest"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/orm/gormtx"
)

const tables = "create table deposits (cents integer); create table entries (id serial primary key, cents integer)"

var (
	deposited = handlers.Event[int]{Topic: "deposits", Type: "account.deposited"}
	errUndo   = errors.New("undo")
)

type Deposit struct{ Cents int }

type Entry struct{ ID, Cents int }

func TestMain(m *testing.M) { testkit.WithExamples(m).Run() }

func TestEventsAndEffectsShareTheirTransactionsWithGORM(t *testing.T) {
	t.Parallel()
	for name, prepare := range map[string]bool{"plain": false, "prepared": true} {
		t.Run(name, func(t *testing.T) {
			kit := millracetest.New(t, millracetest.Config{Setup: tables, RollBackFirst: true})
			orm, err := gorm.Open(postgres.New(postgres.Config{Conn: jointest.OwnPool(t, kit)}), &gorm.Config{PrepareStmt: prepare})
			require.NoError(t, err)
			route := deposited.On(gormtx.Handler(orm, book))
			require.NoError(t, kit.Consume("bookkeeping", handlers.ConsumerConfig{}, route))

			deposit := func(tx *gorm.DB) error { return write(t.Context(), tx, kit, 500) }
			kit.Commits(func() error { return orm.Transaction(deposit) }, deposited.Type)
			require.ErrorIs(t, kit.RollsBack(func() error {
				return orm.Transaction(func(tx *gorm.DB) error { return errors.Join(deposit(tx), errUndo) })
			}), errUndo)
			require.ErrorIs(t, deposit(orm), event.ErrNoTx)
			requireOneEntry(t, kit)
			require.NoError(t, orm.Create(&Entry{}).Error, "the handler has left orm on its pool")
		})
	}
}

func write(ctx context.Context, tx *gorm.DB, p handlers.Registrar, cents int) error {
	ctx, err := gormtx.Context(ctx, tx)
	if err != nil {
		return err
	}
	if err := tx.Create(&Deposit{Cents: cents}).Error; err != nil {
		return err
	}
	return deposited.Publish(ctx, p.Outbox(), cents)
}

func book(_ context.Context, tx *gorm.DB, cents int) error {
	err := tx.Transaction(func(tx *gorm.DB) error { return errors.Join(tx.Create(&Entry{Cents: -1}).Error, errUndo) })
	if !errors.Is(err, errUndo) {
		return err
	}
	return tx.Create(&Entry{Cents: cents}).Error
}

// requireOneEntry also shows that the handler's first attempt, which the kit rolls back, has left nothing.
func requireOneEntry(t *testing.T, kit *millracetest.Kit) {
	t.Helper()
	kit.Drain()
	var rows string
	require.NoError(t, kit.DB().QueryRow("select concat(array(table deposits), array(select cents from entries))").Scan(&rows))
	require.Equal(t, "{500}{500}", rows)
}

func TestGORMKeepsItsIsolation(t *testing.T) {
	t.Parallel()
	jointest.KeepsOverlappingChanges(t, func(t *testing.T, kit *millracetest.Kit) jointest.Change {
		t.Helper()
		orm, err := gorm.Open(postgres.New(postgres.Config{Conn: jointest.OwnPool(t, kit)}), &gorm.Config{PrepareStmt: true})
		require.NoError(t, err)
		return func(ctx context.Context, edit func(string) string) error {
			return gormtx.Join(ctx, orm, sql.LevelRepeatableRead, func(ctx context.Context, tx *gorm.DB) error {
				var marks string
				if err := tx.Raw(jointest.Read).Scan(&marks).Error; err != nil {
					return err
				}
				return gormtx.Join(ctx, tx, sql.LevelDefault, func(_ context.Context, tx *gorm.DB) error {
					return tx.Exec(jointest.Write+"?", edit(marks)).Error
				})
			})
		}
	})
}

func TestJoinChangesTheRowsThatTransactionChanges(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{Setup: tables + "; insert into entries values (1, 0), (2, 0), (3, 0)"})
	type repository = func(*gorm.DB) error
	pay := func(tx *gorm.DB) error {
		if err := tx.Model(&Entry{}).Where("id < 0").Update("cents", 1).Error; err != nil { // its condition must not outlast it
			return err
		}
		return tx.Model(&Entry{}).Where("cents = 0").Update("cents", 1).Error
	}
	first := func(orm *gorm.DB) *gorm.DB { return orm.Where("id = 1") }
	for _, prepare := range []bool{false, true} {
		orm, err := gorm.Open(postgres.New(postgres.Config{Conn: jointest.OwnPool(t, kit)}), &gorm.Config{PrepareStmt: prepare})
		require.NoError(t, err)
		for name, c := range map[string]struct {
			use  func(repository) error
			rows int64
		}{
			"plain":       {func(r repository) error { return r(orm) }, 3},
			"Where":       {func(r repository) error { return r(first(orm).Session(&gorm.Session{})) }, 1},
			"bare Where":  {func(r repository) error { return r(first(orm)) }, 1},
			"Scopes":      {func(r repository) error { return r(orm.Scopes(first).WithContext(t.Context())) }, 1},
			"NewDB":       {func(r repository) error { return r(first(orm).Session(&gorm.Session{NewDB: true})) }, 3},
			"a commit":    {func(r repository) error { return first(orm).Transaction(r) }, 1},
			"a rollback":  {func(r repository) error { tx := orm.Begin(); return errors.Join(r(tx), tx.Rollback().Error) }, 0},
			"inside Join": {func(r repository) error { return join(t, first(orm), r) }, 1},
		} {
			for way, r := range map[string]repository{
				"Transaction": func(orm *gorm.DB) error { return orm.Transaction(pay) },
				"Join":        func(orm *gorm.DB) error { return join(t, orm, pay) },
			} {
				require.NoError(t, c.use(r), "%s, %s", name, way)
				require.Equal(t, c.rows, orm.Exec("update entries set cents = 0 where cents = 1").RowsAffected, "%s, %s", name, way)
			}
		}
	}
}

func join(t *testing.T, orm *gorm.DB, fn func(*gorm.DB) error) error {
	t.Helper()
	return gormtx.Join(t.Context(), orm, sql.LevelDefault, func(_ context.Context, tx *gorm.DB) error { return fn(tx) })
}

func TestSharesTransactions(t *testing.T) {
	t.Parallel()
	jointest.SharesTransactions(t, func(t *testing.T, pool *sql.DB) jointest.Adapter {
		t.Helper()
		db, err := gorm.Open(postgres.New(postgres.Config{Conn: pool}), &gorm.Config{PrepareStmt: true, Logger: logger.Discard})
		require.NoError(t, err)
		run := func(ctx context.Context, tx *gorm.DB, work jointest.Work) error {
			return work(ctx, func(statement string) error {
				return tx.Exec(statement).Error
			})
		}
		return jointest.Adapter{
			Join: func(ctx context.Context, work jointest.Work) error {
				return gormtx.Join(ctx, db, sql.LevelDefault, func(ctx context.Context, tx *gorm.DB) error { return run(ctx, tx, work) })
			},
			Handler: func(work jointest.Work) func(context.Context, *sql.Tx, int) error {
				return gormtx.Handler(db, func(ctx context.Context, tx *gorm.DB, _ int) error { return run(ctx, tx, work) })
			},
		}
	})
}
