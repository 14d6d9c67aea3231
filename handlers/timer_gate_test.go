//go:build gate

package handlers_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/pgxtx"
)

func TestATimerOfAHandlerInheritsItsCauseAndTakesVersionAndTimeWhenItFires(t *testing.T) {
	t.Parallel()
	declare := func(name string) handlers.Event[string] {
		return handlers.Event[string]{Topic: "carts", Type: name, Aggregate: "cart", AggregateID: func(id string) string { return id }}
	}
	filled, abandoned := declare("filled"), declare("abandoned")
	kit := millracetest.New(t, millracetest.Config{RollBackFirst: true})
	require.NoError(t, kit.Consume("reminders", handlers.ConsumerConfig{}, filled.On(func(ctx context.Context, _ *sql.Tx, cart string) error {
		return abandoned.Schedule(ctx, kit.Outbox(), cart, kit.Now().Add(time.Hour), cart)
	})))
	inPGX := func(fn func(ctx context.Context) error) {
		require.NoError(t, pgxtx.Join(t.Context(), kit.Pool(), func(ctx context.Context, _ pgx.Tx) error { return fn(ctx) }))
	}
	for _, cart := range []string{"moved", "cancelled"} {
		inPGX(func(ctx context.Context) error { return filled.Publish(ctx, kit.Outbox(), cart, event.Tenant("acme")) })
	}
	kit.Drain()
	inPGX(func(ctx context.Context) error {
		moved, err := abandoned.Move(ctx, kit.Outbox(), "moved", kit.Now().Add(3*time.Hour))
		require.NoError(t, err)
		cancelled, err := abandoned.Cancel(ctx, kit.Outbox(), "cancelled")
		require.NoError(t, err)
		require.True(t, moved && cancelled)
		require.NoError(t, abandoned.Schedule(ctx, kit.Outbox(), "far", kit.Now().Add(100*time.Hour), "far"))
		return declare("viewed").Publish(ctx, kit.Outbox(), "moved")
	})
	kit.Advance(2 * time.Hour)
	require.Len(t, kit.Events("carts"), 3)

	kit.Advance(2 * time.Hour)
	written := kit.Events("carts")
	require.Len(t, written, 4)
	fired, err := event.Parse(written[3].Message)
	require.NoError(t, err)
	require.Equal(t, []any{"abandoned", "moved", int64(3), written[0].EventID, "acme"},
		[]any{fired.Type, fired.AggregateID, fired.AggregateVersion, fired.CausationID, fired.Tenant})
	require.WithinDuration(t, kit.Now().Add(-time.Hour), fired.Time, 10*time.Minute)
}
