//go:build gate

package integration_test

import (
	"context"
	"syscall"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// Two members of a group handle duplicates of one event at the same moment, from two partitions. One member waits for the
// other in the database and then finds a duplicate. This costs no attempt.
func TestTwoDuplicatesAtTheSameInstantActOnce(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 2)
	consumer := s.name("projection")
	const pairs = 200
	var handled, arrived counter
	both := map[string]chan struct{}{} // closed when both records are in the hands of their members
	messages, ids := orderEvents(pairs)
	for _, id := range ids {
		both[id] = make(chan struct{})
	}
	for range 2 {
		p := s.pipeline(pipeline.Config{ConsumeOnly: true})
		p.Router().AddMiddleware(func(h message.HandlerFunc) message.HandlerFunc {
			return func(msg *message.Message) ([]*message.Message, error) {
				if arrived.add(msg.UUID) == 2 {
					close(both[msg.UUID])
				}
				return h(msg)
			}
		})
		require.NoError(t, p.Handle(consumer, s.topic, func(msg *message.Message) error {
			handled.add(msg.UUID)
			<-both[msg.UUID]
			return effect(msg.Context(), consumer, msg)
		}))
		s.start(p)
	}
	s.awaitMembers(consumer, 2)
	for _, msg := range messages {
		s.produce(copyOf(msg, s.topic, 0), copyOf(msg, s.topic, 1))
	}
	s.awaitCommitted(consumer, s.topic)
	s.awaitEffects(consumer, ids...)
	for _, id := range ids {
		require.Equal(testkit.Promise(t), 1, handled.of(id))
		require.Equal(t, 2, arrived.of(id), "delivered once each, so not failed")
	}
	require.Empty(t, s.dead(consumer))
}

// A consumer is killed when its handler has returned and its transaction has not been committed: nothing is left of it, and after
// a restart the event takes effect once.
func TestAConsumerKilledBeforeItsCommitLeavesNothing(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	consumer := s.name("projection")
	msg := orderEvent("7", 1)
	s.produce(copyOf(msg, s.topic, 0))
	cmd, _ := s.startProcess(consumerVariable, consumerOrder{
		DSN: s.dsn, Brokers: s.brokers, Consumer: consumer, Topic: s.topic, KillBeforeCommit: true,
	}, func(string) {})
	(&child{cmd: cmd}).await(s, syscall.SIGKILL)
	require.Empty(t, s.effects(consumer))
	require.Zero(t, s.count("select count(*) from millrace.inbox"))

	s.startMember(consumer)
	s.awaitCommitted(consumer, s.topic)
	s.awaitEffects(consumer, msg.UUID)
	require.Equal(t, []string{"done"}, s.column("select state from millrace.inbox"))
	require.Zero(t, s.count("select count(*) from millrace.outbox"), "no dead letter")
}

// A relay is killed when the broker has the event and the database does not know: the next relay sends it again, under the
// same identity, and it takes effect once.
func TestKilledRelayRepeatsNoEffect(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	consumer := s.name("projection")
	s.publish(s.topic, orderEvent("7", 1))

	s.startRelayProcess(time.Second, syscall.SIGKILL).await(s, syscall.SIGKILL)
	require.Equal(t, []string{"7-v1"}, s.wire())
	require.Equal(t, 1, s.pending())

	f := s.relay(s.producer(kafka.PublisherConfig{}), quick())
	s.awaitSent()
	require.Equal(t, []string{"7-v1", "7-v1"}, s.wire(), "the same event twice")
	require.NotZero(t, f.Stats().Takeovers)

	s.consume(consumer, s.topic, apply(consumer))
	s.awaitCommitted(consumer, s.topic)
	s.awaitEffects(consumer, "7-v1")

	// Everything there is to know is found under the one event_id.
	outcome, err := outbox.Lookup(context.Background(), s.db, "7-v1")
	require.NoError(t, err)
	require.True(t, outcome.Committed)
	require.Equal(t, 1, s.count("select count(*) from millrace.outbox_status where event_id = '7-v1' and state = 'sent' and kafka_offset = 1"))
	row, err := s.inbox.Show(context.Background(), consumer, "7-v1")
	require.NoError(t, err)
	require.Equal(t, "done", row.State)
	require.Equal(t, s.topic, row.Topic)
}

// A handler returns an event; its input arrives twice, and its first attempt fails after it has made the event.
func TestReturnedEventsArePublishedOnce(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	billing, audit := s.name("billing"), s.name("audit")
	bills := s.topic + ".bills"
	s.createTopic(bills, 1)
	var attempts counter
	p := s.pipeline(pipeline.Config{})
	require.NoError(t, p.HandleWithEvents(billing, s.topic, bills, func(msg *message.Message) ([]*message.Message, error) {
		if err := effect(msg.Context(), billing, msg); err != nil {
			return nil, err
		}
		bill := event.New("bill.written", msg.Payload, event.PartitionKey("bill"))
		delete(bill.Metadata, event.IDKey) // derived
		if attempts.add(msg.UUID) == 1 {
			return []*message.Message{bill}, errFailed
		}
		return []*message.Message{bill}, nil
	}))
	require.NoError(t, p.Handle(audit, bills, apply(audit)))
	s.start(p)
	messages, ids := orderEvents(10)
	for _, msg := range messages {
		msg.Metadata[event.CorrelationIDKey] = "correlation of " + msg.UUID
		s.produce(copyOf(msg, s.topic, 0), copyOf(msg, s.topic, 0))
	}
	s.awaitCommitted(billing, s.topic)
	s.awaitEffects(billing, ids...)
	produced := s.column("select event_id from millrace.outbox where topic = $1", bills)
	require.Len(testkit.Promise(t), produced, len(ids))
	s.awaitEffects(audit, produced...)
	causes := []string{}
	for _, record := range testkit.ReadTopic(t, bills) {
		causes = append(causes, headerOf(record, event.CausationIDKey))
		require.Equal(t, "correlation of "+headerOf(record, event.CausationIDKey), headerOf(record, event.CorrelationIDKey))
	}
	require.ElementsMatch(t, ids, causes, "one bill per order")
}

// Two handlers on a router of the user's own share one group: each is a consumer of its own.
func TestTwoHandlersInOneGroupHaveOneEffectEach(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 2)
	group := s.name("group")
	msg := orderEvent("7", 1)
	router, err := message.NewRouter(message.RouterConfig{}, nil)
	require.NoError(t, err)
	router.AddMiddleware(middleware.Dedup{DB: s.db}.Middleware)
	for _, handler := range []string{"first", "second"} {
		subscriber, err := kafka.NewSubscriber(kafka.SubscriberConfig{
			Connection: kafka.Connection{Brokers: s.brokers}, ConsumerGroup: group, CommitInterval: 100 * time.Millisecond,
		}, nil)
		require.NoError(t, err)
		router.AddConsumerHandler(handler, s.topic, subscriber, apply(handler))
	}
	testkit.Run(t, router)
	s.awaitMembers(group, 2) // each has a partition
	s.produce(copyOf(msg, s.topic, 0), copyOf(msg, s.topic, 1), copyOf(msg, s.topic, 0), copyOf(msg, s.topic, 1))
	s.awaitCommitted(group, s.topic)
	s.awaitEffects("first", msg.UUID)
	s.awaitEffects("second", msg.UUID)
}
