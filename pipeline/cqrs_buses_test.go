package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

func TestABusPublishesWithKeysInItsCallersTransaction(t *testing.T) {
	t.Parallel()
	a := newAgency(t)
	a.marshaler = handlers.CQRSKeyField(a.marshaler, "Trip")
	commands, events, undo := a.commands(a.p.Publisher()), a.events(a.p.Publisher()), errors.New("undo")
	for trip, result := range map[string]error{"kept": nil, "undone": undo} {
		require.ErrorIs(t, outbox.JoinTx(t.Context(), a.db, func(ctx context.Context, _ *sql.Tx) error {
			return errors.Join(commands.Send(ctx, bookSeat{trip}), events.Publish(ctx, &seatBooked{trip}), result)
		}), result)

		// A service with a forwarder builds a bus for each transaction, and passes no transaction in the context.
		tx := testkit.Begin(t, a.db)
		own := a.events(forwarder.NewPublisher(outbox.WithTx(a.p.Publisher(), tx), forwarder.PublisherConfig{ForwarderTopic: "to_forward"}))
		require.NoError(t, own.Publish(t.Context(), seatFreed{trip}))
		if result == nil {
			require.NoError(t, tx.Commit())
		} else {
			require.NoError(t, tx.Rollback())
		}
	}
	require.Equal(testkit.Promise(t), []string{"commands kept", "events kept", "events kept"},
		testkit.Column[string](t, a.db, "select topic || ' ' || partition_key from millrace.outbox order by position"))
}

func TestAFailingCommandRollsBackItsEventsAndBlocksOnlyItsKey(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		marshaler cqrs.CommandEventMarshaler
		inbox     string
		events    int
	}{
		"without keys": {cqrs.JSONMarshaler{}, "book blocked 2, book parked 1", 0},
		"with keys":    {handlers.CQRSKeyField(cqrs.JSONMarshaler{}, "Trip"), "book blocked 1, book done 1, book parked 1", 1},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newAgency(t)
			a.marshaler = c.marshaler
			events := a.events(a.p.Publisher())
			a.onCommands(handlers.NewCQRS(a.p, handlers.CQRSConfig{}), a.commandConfig(),
				cqrs.NewCommandHandler("book", func(ctx context.Context, c *bookSeat) error {
					if err := events.Publish(ctx, seatBooked(*c)); err != nil || c.Trip != "bad" {
						return err
					}
					return errors.New("a bug")
				}))
			a.start()
			a.send(bookSeat{"bad"}, bookSeat{"bad"}, bookSeat{"good"})
			a.awaitInbox(c.inbox)
			require.Equal(testkit.Promise(t), c.events, a.written("events"))
		})
	}
}

func TestABusDelaysInEachOfWatermillsWays(t *testing.T) {
	t.Parallel()
	for name, mode := range bothModes {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			a := newAgency(t)
			a.marshaler = handlers.CQRSKeyField(a.marshaler, "Trip")
			delaying, err := delay.NewPublisher(a.p.Publisher(), delay.PublisherConfig{
				DefaultDelayGenerator: func(delay.DefaultDelayGeneratorParams) (delay.Delay, error) { return delay.For(time.Hour), nil },
			})
			require.NoError(t, err)
			commands, events, delayed := a.commands(a.p.Publisher()), a.events(a.p.Publisher()), a.events(delaying)
			a.onCommands(handlers.NewCQRS(a.p, handlers.CQRSConfig{Consumer: mode}), a.commandConfig(),
				cqrs.NewCommandHandler("book", func(ctx context.Context, _ *bookSeat) error {
					return errors.Join(
						events.Publish(delay.WithContext(ctx, delay.For(time.Hour)), seatFreed{"WithContext"}),
						delayed.Publish(ctx, seatFreed{"NewPublisher"}),
						commands.SendWithModifiedMessage(ctx, cancelSeat{"Message"}, func(msg *message.Message) error {
							delay.Message(msg, delay.For(time.Hour))
							return nil
						}),
						events.Publish(ctx, seatBooked{"at once"}))
				}))
			a.start()
			a.send(bookSeat{"now"})
			a.awaitInbox("book done 1")
			require.Equal(t, []string{"WithContext", "NewPublisher", "Message"}, testkit.Column[string](t, a.db,
				"select partition_key from millrace.outbox where deliver_at > now() + interval '50 min' order by position"))
			require.Equal(t, 2, testkit.Scan[int](t, a.db, "select count(*) from millrace.outbox where deliver_at is null"))
		})
	}
}
