package gormtx_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/stretchr/testify/require"
	"gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/examples/jointest"
	gormtx "github.com/millrace-go/millrace/examples/orm/gorm"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/millracetest"
)

const tables = "create table deposits (cents integer); create table entries (id serial primary key, cents integer)"

var (
	deposited = handlers.Event[int]{Topic: "deposits", Type: "account.deposited"}
	errUndo   = errors.New("undo")
)

type Deposit struct{ Cents int }

type Entry struct{ ID, Cents int }

func TestEventsAndEffectsShareTheirTransactionsWithGORM(t *testing.T) {
	for name, prepare := range map[string]bool{"plain": false, "prepared": true} {
		t.Run(name, func(t *testing.T) {
			kit := millracetest.New(t, millracetest.Config{Setup: tables, RollBackFirst: true})
			orm, err := gorm.Open(postgres.New(postgres.Config{Conn: kit.DB()}), &gorm.Config{PrepareStmt: prepare})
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
	jointest.KeepsOverlappingChanges(t, func(t *testing.T, kit *millracetest.Kit) jointest.Change {
		t.Helper()
		orm, err := gorm.Open(postgres.New(postgres.Config{Conn: kit.DB()}), &gorm.Config{PrepareStmt: true})
		require.NoError(t, err)
		return func(ctx context.Context, edit func(string) string) error {
			return gormtx.Join(ctx, orm, sql.LevelRepeatableRead, func(_ context.Context, tx *gorm.DB) error {
				var marks string
				if err := tx.Raw(jointest.Read).Scan(&marks).Error; err != nil {
					return err
				}
				return tx.Exec(jointest.Write+"?", edit(marks)).Error
			})
		}
	})
}
