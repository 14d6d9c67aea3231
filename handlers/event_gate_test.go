//go:build gate

package handlers_test

import (
	"context"
	"testing"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pgxtx"
)

func TestASequenceWorksInATransactionOfPgx(t *testing.T) {
	kit := newKit(t)
	testkit.Exec(t, kit.DB(), "create table balance (account text primary key, version bigint, cents int not null default 0)")
	balance := handlers.Sequence{
		Projection: handlers.Projection{Table: "balance", Key: []string{"account"}, Version: "version"}, Policy: handlers.GapFetch,
		Fetch: pgxtx.Fetch(func(ctx context.Context, tx pgx.Tx, gap handlers.Gap) (int64, error) {
			_, err := tx.Exec(ctx, "update balance set cents = cents + 100")
			return gap.Version - 1, err
		}),
	}
	require.NoError(t, kit.Consume("balance", handlers.ConsumerConfig{}, deposited.On(pgxtx.Handler(func(ctx context.Context, tx pgx.Tx, d transfer) error {
		e, err := handlers.EventFromContext(ctx)
		if err != nil {
			return err
		}
		_, err = pgxtx.Apply(ctx, balance, tx, []any{d.Account}, e.AggregateVersion, func(ctx context.Context, tx pgx.Tx) error {
			_, err := tx.Exec(ctx, "update balance set cents = cents + $1", d.Cents)
			return err
		})
		return err
	}))))
	for _, version := range []int64{1, 3, 2} {
		require.NoError(t, write(kit, deposited, transfer{"ann", int(version)}, event.Aggregate("account", "ann", version)))
		kit.Drain()
	}
	require.Equal(t, 104, testkit.Scan[int](t, kit.DB(), "select cents from balance"))
}
