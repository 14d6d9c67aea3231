//go:build gate

package handlers_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/router"
)

func TestADeclarationDecodesATriggersEventWhichInheritsNothing(t *testing.T) {
	t.Parallel()
	kit := millracetest.New(t, millracetest.Config{Router: router.Config{Schema: "box"}, RollBackFirst: true, Setup: `
		create table sale (seat text, cents int);
		create function announce() returns trigger language plpgsql as $$ begin
		  perform box.publish('sales', 'booked', to_jsonb(new), 'seat', new.seat);
		  return null;
		end $$;
		create trigger announce after insert on sale for each row execute function announce()`})
	type sale struct {
		Seat  string
		Cents int
	}
	var got sale
	var described event.Event
	require.NoError(t, kit.Consume("sales", handlers.ConsumerConfig{},
		seatSold.On(func(ctx context.Context, tx *sql.Tx, seat string) error {
			_, err := tx.ExecContext(ctx, "insert into sale values ($1, 500)", seat)
			return err
		}),
		handlers.Event[sale]{Topic: "sales", Type: "booked"}.On(func(ctx context.Context, _ *sql.Tx, s sale) (err error) {
			got = s
			described, err = handlers.EventFromContext(ctx)
			return err
		})))
	require.NoError(t, outbox.JoinTx(t.Context(), kit.DB(), func(ctx context.Context, _ *sql.Tx) error {
		return seatSold.Publish(ctx, kit.Outbox(), "üüü", event.Tenant("acme"))
	}))
	kit.Drain()

	require.Equal(t, sale{"üüü", 500}, got)
	require.WithinDuration(t, time.Now(), described.Time, patience)
	require.Equal(t, event.Event{
		ID: described.ID, Time: described.Time, Type: "booked", Version: 1, Kind: event.KindFact,
		AggregateType: "seat", AggregateID: "üüü", AggregateVersion: 2, PartitionKey: "üüü", HasPartitionKey: true,
	}, described)
}
