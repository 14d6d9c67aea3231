package middleware_test

import (
	"context"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	watermillkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
)

// merged is a program's own kind of context: it ends with one context and has the values of others.
type merged struct {
	context.Context //nolint:containedctx // it is a context
	values          []context.Context
}

func (m *merged) Value(key any) any {
	for _, ctx := range m.values {
		if value := ctx.Value(key); value != nil {
			return value
		}
	}
	return nil
}

// An adopter's router: the stock subscriber, records of a plain producer without any header, and our middleware.
// This test is not parallel, because it clears the process's cache of context keys.
func TestRecordsOfAPlainProducerThroughTheStockSubscriberAreNotOneEvent(t *testing.T) {
	r := newRig(t)
	brokers, topic := testkit.Kafka(t), testkit.Topic(t, 2)
	client := testkit.ClientOn(t, brokers, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	require.NoError(t, client.ProduceSync(t.Context(),
		&kgo.Record{Topic: topic, Partition: 1, Value: []byte("first"), Key: []byte("k")},
		&kgo.Record{Topic: topic, Partition: 1, Value: []byte("second")},
		&kgo.Record{Topic: topic, Partition: 1, Value: []byte("dead"), Key: []byte("k")},
	).FirstErr())

	config := watermillkafka.DefaultSaramaSubscriberConfig()
	config.Consumer.Offsets.Initial = -2 // oldest
	subscriber, err := watermillkafka.NewSubscriber(watermillkafka.SubscriberConfig{
		Brokers: brokers, Unmarshaler: watermillkafka.DefaultMarshaler{}, OverwriteSaramaConfig: config, ConsumerGroup: topic,
	}, nil)
	require.NoError(t, err)
	router, err := message.NewRouter(message.RouterConfig{CloseTimeout: patience}, nil)
	require.NoError(t, err)
	delivery.ForgetKafkaKeys()
	router.AddMiddleware(func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) ([]*message.Message, error) {
			ctx, cancel := context.WithTimeout(context.WithoutCancel(msg.Context()), patience)
			defer cancel()
			msg.SetContext(&merged{Context: t.Context(), values: []context.Context{ctx}})
			return h(msg)
		}
	})
	router.AddMiddleware(middleware.DeadLetter{DB: r.db, Publisher: r.outbox}.Middleware, middleware.Retry{MaxRetries: middleware.NoRetries}.Middleware)
	router.AddMiddleware(middleware.Dedup{DB: r.db}.Middleware)
	router.AddConsumerHandler("projection", topic, subscriber, func(msg *message.Message) error {
		if string(msg.Payload) == "dead" {
			return errFailed
		}
		return write(msg)
	})
	testkit.Run(t, router)

	require.Eventually(t, func() bool { return r.count("select count(*) from millrace.inbox") == 3 }, patience, tick)
	require.Equal(testkit.Promise(t), 2, r.effects())
	require.Equal(t, 3, r.count("select count(distinct kafka_offset) from millrace.inbox where event_id like 'derived:%' and topic = $1 and record_time is not null", topic))
	for _, record := range testkit.ReadTopic(t, topic) {
		id := header.DeriveID(event.Delivery{Topic: topic, Partition: 1, Offset: record.Offset, Timestamp: record.Timestamp}, record.Value)
		require.Equal(t, 1, r.count("select count(*) from millrace.inbox where event_id = $1 and kafka_partition = 1 and kafka_offset = $2", id, record.Offset))
	}
	dead := r.dead()
	require.Len(t, dead, 1)
	require.Equal(t, []byte("k"), dead[0].Key)
	require.Equal(t, topic+".dlq", r.published()[0].topic)
}

// keyless has the name of Watermill's Kafka subscriber, but not its context keys.
type keyless struct{ message.Subscriber }

func (keyless) String() string { return "kafka.Subscriber" }

func TestStockSubscriberWithOtherContextKeysIsLogged(t *testing.T) {
	t.Parallel()
	r, logger := newRig(t), watermill.NewCaptureLogger()
	source := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	require.NoError(t, source.Publish("orders", event.New("order.paid", nil)))
	router, err := message.NewRouter(message.RouterConfig{CloseTimeout: patience}, nil)
	require.NoError(t, err)
	router.AddMiddleware(middleware.Dedup{DB: r.db, Logger: logger}.Middleware)
	router.AddConsumerHandler("projection", "orders", keyless{source}, write)
	testkit.Run(t, router)
	require.Eventually(t, func() bool { return r.effects() == 1 }, patience, tick)
	require.Len(t, logger.Captured()[watermill.ErrorLogLevel], 1)
	require.ErrorContains(t, logger.Captured()[watermill.ErrorLogLevel][0].Err, "watermill-kafka")
}
