//go:build gate

package brokers_test

// Millrace reads these settings by reflection. So these tests also fail if Go or one of the libraries changes what it reads.

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	watermillnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"
	"github.com/rabbitmq/amqp091-go"
	goredis "github.com/redis/go-redis/v9"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport/lossy"
	"github.com/millrace-go/millrace/router"
)

// requireRefusal requires an error that names the option, or none if option is empty.
func requireRefusal(t *testing.T, err error, option string) {
	t.Helper()
	if option == "" {
		require.NoError(t, err)
	} else {
		require.ErrorContains(t, err, option)
	}
}

func TestARouterRefusesNATSSettingsThatLoseEvents(t *testing.T) {
	t.Parallel()
	db, url := testkit.Migrated(t), startNATS(t)
	notInlined := []func() nats.SubOpt{nats.ManualAck}
	for _, c := range []struct {
		stream                watermillnats.JetStreamConfig
		publisher, subscriber string
	}{
		{watermillnats.JetStreamConfig{}, "", "nats.ManualAck()"},
		{watermillnats.JetStreamConfig{SubscribeOptions: []nats.SubOpt{nats.AckExplicit()}}, "", "nats.ManualAck()"},
		{watermillnats.JetStreamConfig{SubscribeOptions: []nats.SubOpt{nats.ManualAck(), nats.AckNone()}}, "", "nats.AckNone()"},
		{watermillnats.JetStreamConfig{SubscribeOptions: []nats.SubOpt{nats.MaxDeliver(-1), nats.ManualAck()}}, "", ""},
		{watermillnats.JetStreamConfig{SubscribeOptions: []nats.SubOpt{notInlined[0]()}, TrackMsgId: true}, "TrackMsgId", ""},
		{watermillnats.JetStreamConfig{Disabled: true}, "JetStream.Disabled", "JetStream.Disabled"},
	} {
		c.stream.AutoProvision = true
		publisher, err := watermillnats.NewPublisher(watermillnats.PublisherConfig{URL: url, JetStream: c.stream}, nil)
		require.NoError(t, err)
		relay, err := router.New(db, router.Config{Publisher: publisher}, nil)
		if requireRefusal(t, err, c.publisher); err == nil {
			require.NoError(t, relay.Close())
		}
		require.NoError(t, publisher.Close())

		r, err := router.New(db, router.Config{ConsumeOnly: true, SubscriberConstructor: func(string, string) (message.Subscriber, error) {
			stock, err := watermillnats.NewSubscriber(watermillnats.SubscriberConfig{URL: url, JetStream: c.stream}, nil)
			require.NoError(t, err)
			return message.MessageTransformSubscriberDecorator(func(*message.Message) {})(stock)
		}}, nil)
		require.NoError(t, err)
		subscriber, err := r.Subscriber("mails")
		require.NoError(t, err)
		_, err = subscriber.Subscribe(t.Context(), "orders")
		requireRefusal(t, err, c.subscriber)
		require.NoError(t, r.Close())
	}
}

func TestRabbitMQSettingsThatLoseEventsAreFound(t *testing.T) {
	t.Parallel()
	type (
		ownMarshaler struct{ *amqp.DefaultMarshaler }
		ownTopology  struct{ amqp.TopologyBuilder }
	)
	with := func(arguments amqp091.Table) func(*amqp.Config) {
		return func(c *amqp.Config) { c.Queue.Arguments = arguments }
	}
	for _, c := range []struct {
		change                func(*amqp.Config)
		publisher, subscriber string
	}{
		{func(*amqp.Config) {}, "", ""},
		{func(c *amqp.Config) { c.Publish.ConfirmDelivery = false }, "ConfirmDelivery", ""},
		{func(c *amqp.Config) { c.Publish.ConfirmDelivery, c.Publish.Transactional = false, true }, "", ""},
		{func(c *amqp.Config) { *c = amqp.NewNonDurableQueueConfig("") }, "NotPersistentDeliveryMode", "Queue.Durable"},
		{func(c *amqp.Config) {
			c.Marshaler = ownMarshaler{&amqp.DefaultMarshaler{NotPersistentDeliveryMode: true}}
		}, "NotPersistentDeliveryMode", ""},
		{func(c *amqp.Config) { c.Marshaler = ownMarshaler{} }, "", ""},
		{func(c *amqp.Config) { c.Queue.Durable, c.TopologyBuilder = false, ownTopology{} }, "", ""},
		{func(c *amqp.Config) { c.Queue.AutoDelete = true }, "", "Queue.AutoDelete"},
		{func(c *amqp.Config) { c.Queue.Exclusive = true }, "", "Queue.Exclusive"},
		{func(c *amqp.Config) { c.Consume.NoRequeueOnNack = true }, "", "NoRequeueOnNack"},
		{func(c *amqp.Config) {
			c.Consume.NoRequeueOnNack, c.Queue.Arguments = true, amqp091.Table{"x-dead-letter-exchange": "", "x-message-ttl": 1000}
		}, "", ""},
		{with(amqp091.Table{"x-message-ttl": int32(1000)}), "", "x-message-ttl"},
		{with(amqp091.Table{"x-delivery-limit": 20}), "", "x-delivery-limit"},
		{with(amqp091.Table{"x-delivery-limit": -1}), "", ""},
		{with(amqp091.Table{"x-max-length": 10}), "", "x-max-length"},
		{with(amqp091.Table{"x-max-length-bytes": 10}), "", "x-max-length-bytes"},
		{with(amqp091.Table{"x-max-length": 10, "x-overflow": "reject-publish"}), "", ""},
	} {
		config := amqp.NewDurableQueueConfig("")
		config.Publish.ConfirmDelivery = true
		c.change(&config)
		publisher, err := amqp.NewPublisherWithConnection(config, watermill.NopLogger{}, &amqp.ConnectionWrapper{})
		require.NoError(t, err)
		requireRefusal(t, lossy.CheckPublisher(publisher), c.publisher)
		subscriber, err := amqp.NewSubscriberWithConnection(config, watermill.NopLogger{}, &amqp.ConnectionWrapper{})
		require.NoError(t, err)
		requireRefusal(t, lossy.CheckSubscriber(subscriber), c.subscriber)
	}
}

func TestRedisSettingsThatLoseEventsAreFound(t *testing.T) {
	t.Parallel()
	client := &goredis.Client{} // the constructors do not use it
	publisher := func(config redisstream.PublisherConfig) message.Publisher {
		config.Client = client
		p, err := redisstream.NewPublisher(config, nil)
		require.NoError(t, err)
		return p
	}
	keeping, trimming := publisher(redisstream.PublisherConfig{Maxlens: map[string]int64{"orders": 0}}), publisher(redisstream.PublisherConfig{DefaultMaxlen: 9})
	require.NoError(t, lossy.CheckPublisher(keeping))
	require.ErrorContains(t, lossy.CheckPublisher(trimming), "DefaultMaxlen")
	require.ErrorContains(t, lossy.CheckPublisher(publisher(redisstream.PublisherConfig{Maxlens: map[string]int64{"orders": 9}})), "Maxlens")

	type both struct {
		message.Publisher
		second message.Publisher
	}
	require.Error(t, lossy.CheckPublisher(both{Publisher: trimming}))
	require.NoError(t, lossy.CheckPublisher(both{trimming, keeping}), "the second may store each event")
	circle := &both{}
	circle.Publisher = circle
	require.NoError(t, lossy.CheckPublisher(circle))

	for _, c := range []struct{ group, oldest, option string }{{"", "", "ConsumerGroup"}, {"mails", "", ""}, {"", "0", ""}} {
		subscriber, err := redisstream.NewSubscriber(redisstream.SubscriberConfig{Client: client, ConsumerGroup: c.group, FanOutOldestId: c.oldest}, nil)
		require.NoError(t, err)
		requireRefusal(t, lossy.CheckSubscriber(subscriber), c.option)
	}
}
