package pipeline_test

import (
	"errors"
	"maps"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/fanin"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/components/requeuer"
	"github.com/ThreeDotsLabs/watermill/message"
	stock "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func (s *sender) subscriber(config handlers.ConsumerConfig) message.Subscriber {
	s.t.Helper()
	subscriber, err := s.SubscriberWith(testkit.Group(s.t), config)
	require.NoError(s.t, err)
	return subscriber
}

// route runs the pipeline, and a handler on a router of its own.
func (s *sender) route(topic string, config handlers.ConsumerConfig, handler message.NoPublishHandlerFunc, chain ...message.HandlerMiddleware) {
	s.t.Helper()
	router, err := message.NewRouter(message.RouterConfig{}, nil)
	require.NoError(s.t, err)
	router.AddConsumerHandler("bill", topic, s.subscriber(config), handler).AddMiddleware(chain...)
	testkit.Run(s.t, s)
	testkit.Run(s.t, router)
}

var atLeastOnce = handlers.ConsumerConfig{NoTransaction: true}

func TestACopiedIDIsNotChosenAlsoWithoutItsContext(t *testing.T) {
	t.Parallel()
	for name, run := range map[string]func(s *sender, topic string, handler message.NoPublishHandlerFunc){
		"NoTransaction": func(s *sender, topic string, h message.NoPublishHandlerFunc) { s.route(topic, atLeastOnce, h) },
		"Middleware": func(s *sender, topic string, h message.NoPublishHandlerFunc) {
			s.route(topic, handlers.ConsumerConfig{}, h, s.Middleware)
		},
		"Handle": func(s *sender, topic string, h message.NoPublishHandlerFunc) {
			require.NoError(s.t, s.Handle(testkit.Group(s.t), topic, h))
			testkit.Run(s.t, s)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, in, out := newSender(t, pipeline.Config{}), testkit.Topic(t, 1), testkit.Topic(t, 1)
			publisher, received := s.Publisher(), make(chan *message.Message, 1)
			testkit.Produce(t, &kgo.Record{Topic: in, Value: []byte("a"), Headers: []kgo.RecordHeader{{Key: event.IDKey, Value: []byte("theirs")}}})
			run(s, in, func(msg *message.Message) error {
				received <- msg.Copy()
				return nil
			})
			copied := testkit.Receive(t, received)
			s.publish(out, copied, copied)
			require.NoError(t, forwarder.NewPublisher(publisher, forwarder.PublisherConfig{}).Publish(out, copied))
			copied.Metadata.Set(event.IDKey, "ours")
			s.publish(out, copied, copied)

			ids := s.column("event_id")
			require.Len(t, ids, 4)
			assert.NotContains(t, ids, "theirs")
			assert.Equal(t, "ours", ids[3])
			assert.NotContains(t, s.column("(metadata ? 'millrace_received')::text"), "true")
			assert.Empty(t, loggedErrors(s.log))
		})
	}
}

func TestAHandlerSeesNoNoteThatNobodyNeeds(t *testing.T) {
	t.Parallel()
	seen := make(chan message.Metadata, 2)
	handler := func(msg *message.Message) error {
		seen <- maps.Clone(msg.Metadata)
		return nil
	}
	withoutPublisher := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	testkit.Exec(t, withoutPublisher.db, "insert into millrace.outbox (event_id, topic) values ('7', 'orders')")
	withoutPublisher.route("orders", handlers.ConsumerConfig{}, handler, withoutPublisher.Middleware)
	assert.NotContains(t, testkit.Receive(t, seen), "millrace_received")

	s := newSender(t, pipeline.Config{Broker: pipeline.Postgres})
	s.publish("orders", plain(t.Context(), "a"))
	s.route("orders", atLeastOnce, handler)
	assert.NotContains(t, testkit.Receive(t, seen), "millrace_received")
}

func TestPoisonQueueRequeuerAndFanInWorkThroughPublisher(t *testing.T) {
	t.Parallel()
	for name, config := range map[string]pipeline.Config{"Kafka": {}, "PostgreSQL alone": {Broker: pipeline.Postgres}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s, source, orders, poison := newSender(t, config), testkit.Topic(t, 1), testkit.Topic(t, 1), testkit.Topic(t, 1)
			poisonQueue, err := stock.PoisonQueue(s.Publisher(), poison)
			require.NoError(t, err)
			requeue, err := requeuer.NewRequeuer(requeuer.Config{
				Subscriber: s.subscriber(atLeastOnce), SubscribeTopic: poison, Publisher: s.Publisher(),
				GeneratePublishTopic: func(requeuer.GeneratePublishTopicParams) (string, error) { return orders, nil },
			}, watermill.NopLogger{})
			require.NoError(t, err)
			fanIn, err := fanin.NewFanIn(s.subscriber(atLeastOnce), s.Publisher(), fanin.Config{SourceTopics: []string{source}, TargetTopic: orders}, nil)
			require.NoError(t, err)

			handled := make(chan *message.Message, 1)
			s.route(orders, atLeastOnce, func(msg *message.Message) error {
				if msg.Metadata[requeuer.RetriesKey] != "2" {
					return errors.New("cannot read \x00\xff")
				}
				handled <- msg.Copy()
				return nil
			}, poisonQueue)
			testkit.Run(t, fanIn)
			ended := make(chan error, 1)
			go func() { ended <- requeue.Run(t.Context()) }()
			t.Cleanup(func() { assert.NoError(t, testkit.Receive(t, ended)) })
			s.publish(source, event.New("paid", []byte("a"), event.WithID("payment-7"), event.Aggregate("order", "7", 1)))

			msg := testkit.Receive(t, handled)
			assert.Equal(t, "payment-7", msg.UUID)
			assert.Equal(t, "1", msg.Metadata[event.AggregateVersionKey])
			assert.Equal(t, "cannot read \x00\xff", msg.Metadata[stock.ReasonForPoisonedKey])
			assert.Equal(t, []string{source, orders, poison, orders, poison, orders}, s.column("topic"))
			ids := s.column("event_id")
			assert.Equal(t, []string{"poisoned " + ids[2], "requeued " + ids[3], "poisoned " + ids[4], "requeued " + ids[5]}, s.tracedCopies(ids[1]))
			assert.Empty(t, loggedErrors(s.log))
		})
	}
}

func TestADeadLetterRecordThatPublisherPutsBackRevivesItsEvent(t *testing.T) {
	t.Parallel()
	s, topic := newSender(t, pipeline.Config{}), testkit.Topic(t, 1)
	testkit.MakeTopic(t, testkit.Kafka(t), topic+".dlq", 1)
	var failed atomic.Bool
	require.NoError(t, s.Handle("billing", topic, func(*message.Message) error {
		if failed.CompareAndSwap(false, true) {
			return event.Permanent(errors.New("no such customer"))
		}
		return nil
	}))
	s.publish(topic, plain(t.Context(), "a", event.IDKey, "order-7"))
	s.route(topic+".dlq", atLeastOnce, func(record *message.Message) error { return s.Publisher().Publish(topic, record) })
	require.Eventually(t, func() bool {
		return testkit.Scan[bool](t, s.db, "select exists (select from millrace.inbox where consumer = 'billing' and event_id = 'order-7' and state = 'done')")
	}, patience, 10*time.Millisecond)
}
