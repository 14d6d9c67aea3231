package router_test

import (
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/router"
)

// fewAttributes drops a message with more than four metadata keys, without an error.
type fewAttributes struct{ *gochannel.GoChannel }

func (b fewAttributes) Publish(topic string, msgs ...*message.Message) error {
	if len(msgs[0].Metadata) > 4 {
		return nil
	}
	return b.GoChannel.Publish(topic, msgs...)
}

func TestPackedMetadataReachesHandlersOfEventsAndOfDeadLetters(t *testing.T) {
	t.Parallel()
	db, broker := testkit.Migrated(t), fewAttributes{gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)}
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, event_type, aggregate_type, aggregate_id, aggregate_version, metadata)
		values ('e-1', 'orders', 'order.paid', 'order', '7', 3, '{"colour": "red"}')`)
	malformed := event.New("order.paid", nil, event.WithID("e-2"))
	malformed.Metadata["millrace_metadata"] = `{"cut`
	require.NoError(t, broker.GoChannel.Publish("orders", malformed))
	r, err := router.New(db, router.Config{
		Publisher: broker, Forwarder: forwarder.Config{PackMetadata: true},
		SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return broker, nil },
	}, nil)
	require.NoError(t, err)
	handled, dead := make(chan message.Metadata, 10), make(chan message.Metadata, 10)
	require.NoError(t, r.Handle("billing", "orders", func(msg *message.Message) error {
		handled <- msg.Metadata
		return event.Permanent(errors.New("unknown currency"))
	}))
	require.NoError(t, r.Handle("alarms", "orders.dlq", func(msg *message.Message) error {
		dead <- msg.Metadata
		return nil
	}))
	ended := make(chan error, 1)
	go func() { ended <- r.Run(t.Context()) }()
	require.Eventually(t, func() bool { return len(dead) == 2 }, 30*time.Second, 5*time.Millisecond)
	require.NoError(t, r.Close())
	require.NoError(t, <-ended)

	require.Len(t, handled, 1)
	got := <-handled
	require.Subset(t, got, message.Metadata{"colour": "red", event.AggregateVersionKey: "3"})
	require.NotContains(t, got, "millrace_metadata")
	reasons := map[string]string{}
	for range 2 {
		m := <-dead
		reasons[m[event.OriginalIDKey]] = m[middleware.ReasonPoisonedKey]
	}
	require.Contains(t, reasons["e-1"], "unknown currency")
	require.Contains(t, reasons["e-2"], "millrace_metadata is not a JSON object")
}
