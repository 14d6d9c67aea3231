package millracetest_test

import (
	"context"
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/router"
)

func TestRollBackFirstDuplicatesOnlyWritesOutsideTheTransaction(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{
		Setup: tables, RollBackFirst: true, Router: router.Config{Retry: middleware.Retry{MaxRetries: middleware.NoRetries}},
	})
	require.NoError(t, kit.Consume("careful", handlers.ConsumerConfig{}, orderPaid.On(bill)))
	require.NoError(t, kit.Router().Handle("careless", "orders", handlers.JSON(func(ctx context.Context, _ *sql.Tx, _ OrderPaid) error {
		_, err := kit.DB().ExecContext(ctx, "insert into invoice values ('outside')")
		return err
	})))
	kit.Deliver("orders", paid("inside"))
	require.Equal(t, "inside outside outside", invoices(kit))
}

func TestAHandlerOfSlicesGetsEachEventAndNamesTheFailedOne(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{Setup: tables})
	require.NoError(t, kit.Consume("billing", handlers.ConsumerConfig{Park: &middleware.Park{}},
		orderPaid.OnSlice(func(ctx context.Context, tx *sql.Tx, items []handlers.Item[OrderPaid]) error {
			for _, item := range items {
				if err := bill(ctx, tx, item.Value); err != nil || item.Value.Order == "unknown" {
					return item.Fail(errors.Join(err, errors.New("no such order")))
				}
			}
			return nil
		})))
	for _, order := range []string{"4711", "unknown", "4712"} {
		kit.Deliver("orders", paid(order))
	}
	require.Equal(t, "4711 4712", invoices(kit))
	require.Len(t, kit.DeadLetters(), 1)
}

func TestAStalePlanCountsNoAttempt(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{
		Setup: "create table price (cents int); insert into price values (1)", Router: router.Config{Retry: middleware.Retry{MaxRetries: middleware.NoRetries}},
	})
	const read = "select cents from price"
	var failures atomic.Int32
	require.NoError(t, kit.Consume("billing", handlers.ConsumerConfig{}, orderPaid.On(func(ctx context.Context, tx *sql.Tx, _ OrderPaid) error {
		err := tx.QueryRowContext(ctx, read).Scan(new(int))
		if err != nil {
			failures.Add(1)
		}
		return err
	})))
	var all []*sql.Tx
	for range kit.DB().Stats().MaxOpenConnections { // each connection caches the plan
		tx, err := kit.DB().Begin()
		require.NoError(t, err)
		require.NoError(t, tx.QueryRow(read).Scan(new(int)))
		all = append(all, tx)
	}
	for _, tx := range all {
		require.NoError(t, tx.Commit())
	}
	_, err := kit.DB().Exec("alter table price alter cents type bigint")
	require.NoError(t, err)
	kit.Deliver("orders", paid("4711"))
	require.Positive(t, failures.Load())
	require.Empty(t, kit.DeadLetters())
}
