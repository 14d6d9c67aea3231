package handlers_test

import (
	"context"
	"database/sql"
	"errors"
	"testing"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/outbox"
)

type receipt struct{ Account string }

func noteInContext[T any](label string) func(context.Context, *T) error {
	return func(ctx context.Context, value *T) error {
		tx, _ := event.TxFromContext(ctx)
		return noting[*T](label)(ctx, tx, value)
	}
}

func TestCQRSHandlersTakeEffectOnceWithAStockMarshaler(t *testing.T) {
	kit := newKit(t)
	marshaler := cqrs.JSONMarshaler{}
	require.NoError(t, kit.Consume("shop", handlers.ConsumerConfig{},
		handlers.CQRSEvent("shop", marshaler, cqrs.NewEventHandler("a", noteInContext[receipt]("event"))),
		handlers.CQRSCommand("shop", marshaler, cqrs.NewCommandHandler("b", func(ctx context.Context, c *transfer) error {
			assert.Equal(t, "handlers_test.transfer", cqrs.OriginalMessageFromCtx(ctx).Metadata["name"])
			return noteInContext[transfer]("command")(ctx, c)
		}))))
	for _, value := range []any{receipt{"ann"}, transfer{"ann", 1}, struct{}{}} {
		msg, err := marshaler.Marshal(value)
		require.NoError(t, err)
		event.WithID(msg.UUID)(msg)
		kit.Deliver("shop", msg, msg)
	}
	require.Equal(t, "event &{ann}, command &{ann 1}", seen(t, kit))

	kit.Deliver("shop", event.New("", []byte(`{"Account":1}`), event.Meta("name", "handlers_test.receipt")))
	require.Contains(t, kit.DeadLetters()[0].LastError, "cannot be decoded")
}

func TestDeclarationsMarshalForABusAndForItsHandlers(t *testing.T) {
	kit := newKit(t)
	receipted := handlers.Event[receipt]{Topic: "receipts", Type: "receipted"}
	marshaler := handlers.Marshaler{deposited, receipted}
	bus, err := cqrs.NewEventBusWithConfig(kit.Outbox(), cqrs.EventBusConfig{
		Marshaler:            marshaler,
		GeneratePublishTopic: func(p cqrs.GenerateEventPublishTopicParams) (string, error) { return marshaler.Topic(p.Event) },
	})
	require.NoError(t, err)
	require.NoError(t, kit.Consume("books", handlers.ConsumerConfig{}, receipted.On(noting[receipt]("declared")),
		handlers.CQRSEvent("accounts", marshaler, cqrs.NewGroupEventHandler(func(ctx context.Context, d *transfer) error {
			return bus.Publish(ctx, receipt{d.Account})
		}))))

	written := kit.Commits(func() error {
		return outbox.JoinTx(t.Context(), kit.DB(), func(ctx context.Context, _ *sql.Tx) error {
			require.ErrorContains(t, bus.Publish(ctx, "undeclared"), "no declaration for string")
			return errors.Join(bus.Publish(ctx, transfer{"ann", 1}), bus.Publish(ctx, &transfer{"ann", 2}))
		})
	}, "deposited", "deposited")
	kit.Drain()
	require.Equal(t, []string{"ann1", "ann2"}, versions(kit))
	require.Equal(t, "declared {ann}, declared {ann}", seen(t, kit))
	require.Equal(t, written[0].EventID, kit.Events("receipts")[0].Message.Metadata[event.CausationIDKey])
}

func TestAMarshalerFillsPointersAndRefusesAmbiguity(t *testing.T) {
	marshaler := handlers.Marshaler{handlers.Event[*receipt]{Topic: "t", Type: "a"}, handlers.Event[*wrapperspb.StringValue]{Topic: "t", Type: "b"}}
	plain, generated := &receipt{}, wrapperspb.String("stale")
	for value, into := range map[any]any{&receipt{"ann"}: plain, wrapperspb.String("bob"): generated} {
		msg, err := marshaler.Marshal(value)
		require.NoError(t, err)
		require.Equal(t, marshaler.Name(into), marshaler.NameFromMessage(msg))
		require.NoError(t, marshaler.Unmarshal(msg, into))
	}
	require.Equal(t, "ann bob", plain.Account+" "+generated.GetValue())

	handler := cqrs.NewGroupEventHandler(noteInContext[transfer](""))
	_, err := handlers.ByRoute([]handlers.Route{
		handlers.CQRSEvent("accounts", handlers.Marshaler{deposited, withdrawn}, handler), handlers.CQRSEvent("other", handlers.Marshaler{deposited}, handler),
	}, nil)
	require.ErrorContains(t, err, "two declarations")
	require.ErrorContains(t, err, `declared for topic "accounts"`)
}
