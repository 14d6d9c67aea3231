package middleware_test

import (
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/requeuer"
	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

func aloneAndInBatches(t *testing.T, test func(t *testing.T, r *rig, dedup middleware.Dedup, log *testkit.Log)) {
	t.Parallel()
	for _, batch := range []int{0, 4} {
		t.Run(fmt.Sprint("Batch=", batch), func(t *testing.T) {
			t.Parallel()
			r, log := newRig(t), &testkit.Log{}
			test(t, r, middleware.Dedup{DB: r.db, Consumer: "billing", Batch: batch, Logger: log}, log)
		})
	}
}

func TestANackedMessageRollsBack(t *testing.T) {
	aloneAndInBatches(t, func(t *testing.T, r *rig, dedup middleware.Dedup, _ *testkit.Log) {
		var calls atomicCounter
		chain := []message.HandlerMiddleware{middleware.DeadLetter{DB: r.db}.Middleware, dedup.Middleware}
		r.router(chain, map[string]message.NoPublishHandlerFunc{"billing": func(msg *message.Message) error {
			if calls.add() == 1 {
				defer msg.Nack()
			}
			return write(msg)
		}})
		r.deliver(event.New("order.paid", nil))
		require.Equal(t, 2, calls.get())
		require.Equal(testkit.Promise(t), 1, r.effects())
	})
}

func TestTheRequeuerReturnsAnEventUntilItTakesEffect(t *testing.T) {
	t.Parallel()
	r, log, broker := newRig(t), &testkit.Log{}, gochannel.NewGoChannel(gochannel.Config{}, nil)
	poison, err := wmiddleware.PoisonQueue(broker, "poison")
	require.NoError(t, err)
	var calls, alerts, duplicates atomicCounter
	router := message.NewDefaultRouter(nil)
	router.AddMiddleware(poison, middleware.Dedup{DB: r.db, Logger: log, OnDuplicate: func(*message.Message) { duplicates.add() }}.Middleware)
	router.AddConsumerHandler("billing", "orders", broker, func(msg *message.Message) error {
		if calls.add() <= 3 {
			return errFailed
		}
		return write(msg)
	})
	router.AddConsumerHandler("alerts", "poison", broker, func(*message.Message) error { alerts.add(); return nil })
	_, err = requeuer.NewRequeuer(requeuer.Config{
		Subscriber: broker, SubscribeTopic: "poison", Publisher: broker, Router: router,
		GeneratePublishTopic: func(requeuer.GeneratePublishTopicParams) (string, error) { return "orders", nil },
	}, watermill.NopLogger{})
	require.NoError(t, err)
	stop := testkit.Run(t, router)
	require.NoError(t, broker.Publish("orders", event.New("order.paid", nil, event.WithID("e-1"))))
	require.Eventually(t, func() bool { return r.effects() == 1 && duplicates.get() == 2 && len(log.Errors("")) > 0 }, patience, tick)
	stop()
	require.Equal(t, 1, r.count("select count(*) from effect where event_id = 'e-1'"))
	require.Equal(t, 1, alerts.get())
	require.Len(t, log.Errors("poison message is dropped"), 1)
}

func TestTheRequeuerGetsEachRecordOnce(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.router([]message.HandlerMiddleware{middleware.Dedup{DB: r.db, RequireEventID: true}.Middleware}, map[string]message.NoPublishHandlerFunc{"requeuer": write})
	msg := event.New("order.paid", nil, event.WithID("e-1"))
	msg.Metadata[wmiddleware.PoisonedTopicKey] = "payments"
	for _, offset := range []int64{1, 2, 2} {
		r.deliver(r.at(msg, event.Delivery{Topic: "poison", Offset: offset}))
	}
	require.Equal(t, 2, r.count("select count(*) from effect where event_id = 'e-1'"))
}

func TestTwoHandlersOfOneConsumerAreLoggedOnce(t *testing.T) {
	aloneAndInBatches(t, func(t *testing.T, r *rig, dedup middleware.Dedup, log *testkit.Log) {
		r.router([]message.HandlerMiddleware{dedup.Middleware}, map[string]message.NoPublishHandlerFunc{"ship": write, "bill": write})
		r.deliver(event.New("order.paid", nil), event.New("order.paid", nil), event.New("order.paid", nil))
		require.Equal(t, 3, r.effects())
		require.Len(t, log.Errors(`("ship" and "bill"|"bill" and "ship").*its own Consumer`), 1)
	})
}

func TestOneIDOnTwoTopicsIsLoggedOnce(t *testing.T) {
	aloneAndInBatches(t, func(t *testing.T, r *rig, dedup middleware.Dedup, log *testkit.Log) {
		deliver := func(id string, topics ...string) {
			for _, topic := range topics {
				_, err := dedup.Middleware(withoutEvents(write))(from(t.Context(), topic, event.New("order.paid", nil, event.WithID(id))))
				require.NoError(t, err)
			}
		}
		deliver("e-1", "orders", "orders")
		deliver("e-2", "audit", "audit")
		require.Empty(t, log.Errors(""))
		deliver("e-3", "orders", "audit")
		deliver("e-4", "audit", "orders")
		require.Equal(t, 4, r.effects())
		require.Len(t, log.Errors(""), 1)
		require.Len(t, log.Errors(`"orders" and "audit".*its own event_id`), 1)
	})
}

func TestABlockedKeyNamesItsRemedy(t *testing.T) {
	aloneAndInBatches(t, func(t *testing.T, r *rig, dedup middleware.Dedup, log *testkit.Log) {
		first, second := event.New("order.paid", nil), event.New("order.paid", nil)
		first.Metadata[event.PartitionKeyKey], second.Metadata[event.PartitionKeyKey] = "k", "k"
		r.consumer(middleware.DeadLetter{Consumer: "billing"}, failing(&atomicCounter{}))("orders", first)
		require.NoError(t, r.store.Replay(t.Context(), "billing", first.UUID, onCall))
		_, err := dedup.Middleware(withoutEvents(write))(from(t.Context(), "orders", second))
		require.ErrorIs(t, err, inbox.ErrBlocked)
		require.Regexp(t, "refill or a replay.*inbox.NewSubscriber.*dlq discard", err.Error())

		r.readInbox(dedup)
		r.router([]message.HandlerMiddleware{dedup.Middleware}, map[string]message.NoPublishHandlerFunc{"bill": write})
		r.deliver(second, second)
		require.Equal(t, 2, r.effects())
		require.Empty(t, log.Errors("share"), "a handler of replays is meant to share the rows")
	})
}

func TestErrorsNameCopiedMetadata(t *testing.T) {
	t.Parallel()
	r, order := newRig(t), event.New("order.paid", []byte("order"))
	publish := func(calls ...[]*message.Message) (err error) {
		tx, err := r.db.Begin()
		require.NoError(t, err)
		defer func() { require.NoError(t, tx.Rollback()) }()
		for _, messages := range calls {
			require.NoError(t, err)
			for i, msg := range messages {
				messages[i] = event.InTx(t.Context(), msg.Copy(), tx)
			}
			err = r.outbox.Publish("orders", messages...)
		}
		return err
	}
	handle := middleware.Dedup{DB: r.db, Consumer: "billing"}.Middleware(withoutEvents(write))
	_, err := handle(order)
	require.NoError(t, err)

	for uuid, check := range map[string]require.ComparisonAssertionFunc{"another": require.Regexp, order.UUID: require.NotRegexp} {
		parcel := message.NewMessage(uuid, []byte("parcel"))
		maps.Copy(parcel.Metadata, order.Metadata)
		_, mismatch := handle(parcel)
		require.ErrorIs(t, mismatch, inbox.ErrPayloadMismatch)
		require.True(t, event.IsPermanent(mismatch))
		for _, err := range []error{mismatch, publish(message.Messages{order, parcel}), publish(message.Messages{order}, message.Messages{parcel})} {
			require.Error(t, err)
			check(t, "UUID differs.*copied.*delete event_id", err.Error())
		}
	}
}

// After the nack, the message belongs to its subscriber again.
func TestABatchDoesNotRepeatTheHandlerOfANackedMessage(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	var calls atomicCounter
	handle := middleware.Dedup{DB: r.db, Consumer: "billing", Batch: 2, BatchWait: time.Hour}.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		if msg.UUID == "nacked" {
			calls.add()
			defer msg.Nack()
		}
		return nil, write(msg)
	})
	var batch errgroup.Group
	for _, id := range []string{"nacked", "other"} {
		batch.Go(func() error {
			_, err := handle(event.New("order.paid", nil, event.WithID(id)))
			return err
		})
	}
	require.ErrorIs(t, batch.Wait(), inbox.ErrInfrastructure)
	require.Equal(t, 1, calls.get())
	require.Equal(testkit.Promise(t), []string{"other"}, testkit.Column[string](t, r.db, "select event_id from effect"))
}

func TestWithoutOffsetsTheRequeuerGetsThePoisonMessageOfEachHandlerOnce(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.router([]message.HandlerMiddleware{middleware.Dedup{DB: r.db}.Middleware}, map[string]message.NoPublishHandlerFunc{"requeuer": write})
	for _, handler := range []string{"bill", "ship", "ship"} {
		msg := event.New("order.paid", nil, event.WithID("e-1"))
		msg.Metadata[wmiddleware.PoisonedTopicKey], msg.Metadata[wmiddleware.PoisonedHandlerKey] = "payments", handler
		r.deliver(msg)
	}
	require.Equal(testkit.Promise(t), 2, r.effects())
}
