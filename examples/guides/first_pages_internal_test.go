package guides

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/millracetest"
)

const tables = `
	create table orders (id text primary key, paid boolean not null default false);
	create table invoice (order_id text, cents bigint);
	insert into orders values ('4711')`

func TestACheckoutIsBilledOnce(t *testing.T) {
	kit := millracetest.New(t, millracetest.Config{Setup: tables, RollBackFirst: true})
	router := message.NewDefaultRouter(nil)
	require.NoError(t, AddBilling(router, kit))
	start(t, router)

	payload := []byte(`{"Order": "4711", "Cents": 500}`)
	kit.Commits(func() error { return Checkout(t.Context(), kit.DB(), kit.Publisher(), "4711", payload) }, "")
	kit.Drain()

	var cents int
	require.NoError(t, kit.DB().QueryRow("select sum(cents) from invoice").Scan(&cents))
	require.Equal(t, 500, cents)
	require.Len(t, kit.Events("invoices"), 1)
}

func start(t *testing.T, router *message.Router) {
	ended := make(chan error, 1)
	go func() { ended <- router.Run(t.Context()) }()
	select {
	case <-router.Running():
		t.Cleanup(func() { require.NoError(t, <-ended) })
	case err := <-ended:
		t.Fatal(err)
	}
}

func TestShippingGivesUpAfterItsHour(t *testing.T) {
	kit := millracetest.New(t, millracetest.Config{})
	router := message.NewDefaultRouter(nil)
	router.AddMiddleware(kit.Middleware)
	require.NoError(t, AddShipping(router, kit, func(*message.Message) error { return errors.New("no parcel") }))
	start(t, router)

	kit.Deliver("invoices", message.NewMessage("a", nil))
	kit.Advance(50 * time.Minute)
	require.Empty(t, kit.DeadLetters())

	kit.Advance(20 * time.Minute)
	require.Len(t, kit.DeadLetters(), 1)
}

func TestTheAtLeastOnceModeWithParkHandlesOtherKeysAndRetriesTheFailedEvent(t *testing.T) {
	kit := millracetest.New(t, millracetest.Config{})
	router := message.NewDefaultRouter(nil)
	subscriber, err := AtLeastOnceWithPark(router, kit)
	require.NoError(t, err)
	var fixed atomic.Bool
	var billed atomic.Int64
	router.AddConsumerHandler("bill", "orders", subscriber, func(msg *message.Message) error {
		if string(msg.Payload) == "bad" && !fixed.Load() {
			return errors.New("unknown currency")
		}
		billed.Add(1)
		return nil
	})
	start(t, router)

	for _, order := range []string{"bad", "good"} {
		msg := message.NewMessage(order, []byte(order))
		msg.Metadata.Set("partition_key", order)
		require.NoError(t, kit.Publisher().Publish("orders", msg))
	}
	kit.Drain()
	require.EqualValues(t, 1, billed.Load(), "only the good order")

	fixed.Store(true)
	kit.Advance(time.Minute)
	require.EqualValues(t, 2, billed.Load(), "both orders")
}

func TestAMailIsSentOnceAlthoughItsHandlerRunsTwice(t *testing.T) {
	kit := millracetest.New(t, millracetest.Config{Setup: tables, RollBackFirst: true})
	router := message.NewDefaultRouter(nil)
	var mails atomic.Int64
	require.NoError(t, AddMails(router, kit, func(context.Context, string, []byte) error {
		mails.Add(1)
		return nil
	}))
	require.NoError(t, AddBilling(router, kit))
	start(t, router)

	require.NoError(t, Checkout(t.Context(), kit.DB(), kit.Outbox(), "4711", []byte(`{"Order": "4711"}`)))
	kit.Drain()

	require.EqualValues(t, 1, mails.Load())
}

// The manual has this rule, in docs/guides/handle-once.md#publish-from-a-handler.
func TestWhatAFollowUpInherits(t *testing.T) {
	kit := millracetest.New(t, millracetest.Config{})
	router := message.NewDefaultRouter(nil)
	router.AddMiddleware(kit.Middleware)
	subscriber, err := kit.Subscriber("billing")
	require.NoError(t, err)
	router.AddHandler("bill", "orders", subscriber, "returned", kit.Publisher(), func(msg *message.Message) ([]*message.Message, error) {
		ctx := msg.Context()
		plain := func(uuid string) *message.Message { return message.NewMessageWithContext(ctx, uuid, nil) }
		return []*message.Message{plain("a")}, errors.Join(
			invoiced.Publish(ctx, kit.Outbox(), Payment{}),
			kit.Publisher().Publish("publisher", plain("b")),
			kit.Outbox().Publish("outbox", plain("c")),
		)
	}).AddMiddleware(middleware.ReturnThrough(kit.Publisher()))
	start(t, router)

	kit.Deliver("orders", event.New("order.paid", nil, event.WithID("cause"), event.PartitionKey("4711"), event.Tenant("shop")))

	for topic, key := range map[string]string{"returned": "4711", "invoices": "4711", "publisher": "", "outbox": ""} {
		metadata := kit.Events(topic)[0].Message.Metadata
		require.Equal(t, "shop", metadata[event.TenantKey], topic)
		require.Equal(t, key, metadata[event.PartitionKeyKey], topic)
		require.Equal(t, "cause", metadata[event.CausationIDKey], topic)
		require.Equal(t, topic != "outbox", isDerived(metadata[event.IDKey]), topic)
	}
}

// isDerived reports whether id is a UUID of version 5.
func isDerived(id string) bool { return len(id) == 36 && id[14] == '5' }
