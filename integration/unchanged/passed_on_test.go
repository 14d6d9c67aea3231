package unchanged_test

import (
	"context"
	"database/sql"
	"slices"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/middleware"
)

// noteTopic notes a run as its topic and payload.
func (s *service) noteTopic(topic string) message.NoPublishHandlerFunc {
	return func(msg *message.Message) error {
		s.mu.Lock()
		defer s.mu.Unlock()
		s.runs = append(s.runs, topic+" "+string(msg.Payload))
		return nil
	}
}

// read starts the consumer on the topics, in one of the ways that have a transaction.
func (s *service) read(way string, topics ...string) *replica {
	s.t.Helper()
	r := s.replica()
	var routes []handlers.Route
	for _, topic := range topics {
		note := s.noteTopic(topic)
		switch way {
		case "Middleware":
			subscriber, err := r.Subscriber(s.name)
			require.NoError(s.t, err)
			r.router.AddConsumerHandler(topic, topic, subscriber, note).AddMiddleware(r.Middleware)
		case "chain":
			records, err := kafka.NewSubscriber(kafka.SubscriberConfig{Connection: kafka.Connection{Brokers: s.config.Brokers}, ConsumerGroup: s.name + topic}, nil)
			require.NoError(s.t, err)
			replays, err := inbox.NewSubscriber(r.db, inbox.SubscriberConfig{Consumer: s.name, PollInterval: tick}, nil)
			require.NoError(s.t, err)
			for name, subscriber := range map[string]message.Subscriber{topic: records, topic + ".replay": replays} {
				r.router.AddConsumerHandler(name, topic, subscriber, note).AddMiddleware(
					middleware.DeadLetter{DB: r.db, Consumer: s.name}.Middleware, middleware.Dedup{DB: r.db, Consumer: s.name}.Middleware)
			}
		case "OnSlice":
			routes = append(routes, handlers.Event[int]{Topic: topic, Type: "x"}.OnSlice(func(_ context.Context, _ *sql.Tx, events []handlers.Item[int]) error {
				for _, e := range events {
					if err := note(e.Message); err != nil {
						return err
					}
				}
				return nil
			}))
		default:
			routes = append(routes, handlers.Route{Topic: topic, Handler: note})
		}
	}
	if routes == nil {
		return s.run(r)
	}
	require.NoError(s.t, r.Consume(s.name, handlers.ConsumerConfig{Batch: map[string]int{"Batch": 8}[way]}, routes...))
	r.stop = testkit.Run(s.t, r.Pipeline)
	return r
}

// passOn copies the records of one topic to others, as a plain service or a mirror does.
func passOn(t *testing.T, from string, to ...string) {
	t.Helper()
	var copies []*kgo.Record
	for _, r := range testkit.ReadTopic(t, from) {
		for _, topic := range to {
			copies = append(copies, &kgo.Record{Topic: topic, Key: r.Key, Value: r.Value, Headers: r.Headers})
		}
	}
	testkit.Produce(t, copies...)
}

// produceKinds writes four events. 1 and 2 have generated ids. 3 has a chosen id, and 4 has one beside another event's mark.
func (s *service) produceKinds() {
	const followUp, other = "5a0fb38c-9d0c-5f1e-8ac5-3d1f0b6ad5f3", "6b0fb38c-9d0c-5f1e-8ac5-3d1f0b6ad5f3"
	records := []*kgo.Record{
		record(s.topic, "u", "1", event.TypeKey, "x", event.IDKey, header.AssignID()),
		record(s.topic, "u", "2", event.TypeKey, "x", event.IDKey, followUp, "millrace_generated_id", followUp[:24]),
		record(s.topic, "u", "3", event.TypeKey, "x", event.IDKey, "chosen"),
		record(s.topic, "u", "4", event.TypeKey, "x", event.IDKey, other, "millrace_generated_id", followUp[:24]),
	}
	for _, r := range records {
		r.Key = r.Value
	}
	testkit.Produce(s.t, records...)
}

func (s *service) awaitDuplicates(topic string, ids ...string) {
	s.t.Helper()
	s.eventually("the duplicates are recorded", func() bool {
		recorded := testkit.Column[string](s.t, s.db, "select event_id from millrace.inbox_duplicate where topic = $1", topic)
		return !slices.ContainsFunc(ids, func(id string) bool { return !slices.Contains(recorded, id) })
	})
}

func TestAGeneratedIDOnASecondTopic(t *testing.T) {
	t.Parallel()
	for _, way := range []string{"Consume", "Batch", "OnSlice", "Middleware", "chain"} {
		t.Run(way+" makes a dead letter", func(t *testing.T) {
			t.Parallel()
			s, second, third := newService(t, "kafka"), testkit.Topic(t, 1), testkit.Topic(t, 1)
			s.produceKinds()
			s.read(way, s.topic, second, third)
			s.awaitRows("done", 4)
			passOn(t, s.topic, second, third)
			s.awaitRows("dead", 4)
			s.awaitDuplicates(second, "chosen", "6b0fb38c-9d0c-5f1e-8ac5-3d1f0b6ad5f3")
			require.Len(testkit.Promise(t), s.seen(), 4)
			text := testkit.Scan[string](t, s.db, "select min(last_error) from millrace.inbox where topic = $1", second)
			require.Regexp(t, "from "+s.topic+" .* to "+second+", replay it .* discard it, and let the producer set event_id$", text)

			for _, id := range testkit.Column[string](t, s.db, "select event_id from millrace.inbox where state = 'dead'") {
				require.NoError(t, s.store.Replay(t.Context(), s.name, id, operator))
			}
			s.awaitRows("done", 8)
			require.ElementsMatch(testkit.Promise(t), []string{second + " 1", second + " 2", third + " 1", third + " 2"}, s.seen()[4:])

			passOn(t, s.topic, second)
			s.awaitDuplicates(second, testkit.Column[string](t, s.db, "select event_id from millrace.inbox where topic = $1", second)...)
			require.Len(testkit.Promise(t), s.seen(), 8)
			require.Zero(t, s.rows("dead"))
		})
	}
	t.Run("is a duplicate after a rename", func(t *testing.T) {
		t.Parallel()
		s, renamed := newService(t, "kafka"), testkit.Topic(t, 1)
		s.produceKinds()
		s.read("Consume", s.topic) // it still runs, as in a rolling deploy
		s.awaitRows("done", 4)
		passOn(t, s.topic, renamed)
		s.read("Consume", renamed)
		s.awaitDuplicates(renamed, testkit.Column[string](t, s.db, "select event_id from millrace.inbox")...)
		require.Len(testkit.Promise(t), s.seen(), 4)
		require.Zero(t, s.rows("dead"))
	})
	t.Run("is a duplicate of its poison copy", func(t *testing.T) {
		t.Parallel()
		s, poison, ids := newService(t, "kafka"), testkit.Topic(t, 1), []string{header.AssignID(), header.AssignID()}
		original := func(id string) *kgo.Record { return record(s.topic, "u", id, event.IDKey, id) }
		poisoned := func(id string) *kgo.Record {
			return record(poison, "u", id, event.IDKey, id, "topic_poisoned", s.topic)
		}
		s.read("Middleware", s.topic, poison)
		testkit.Produce(t, original(ids[0]), poisoned(ids[1]))
		s.awaitRows("done", 2)
		testkit.Produce(t, poisoned(ids[0]), original(ids[1]))
		s.awaitDuplicates(poison, ids[0])
		s.awaitDuplicates(s.topic, ids[1])
		require.Zero(t, s.rows("dead"))
	})
}

func TestAFollowUpSaysThatItsIDIsGenerated(t *testing.T) {
	t.Parallel()
	s, followUps := newService(t, "kafka"), testkit.Topic(t, 1)
	r := s.replica()
	publisher := r.Publisher()
	require.NoError(t, r.HandleWithEvents(s.name, s.topic, followUps, func(msg *message.Message) ([]*message.Message, error) {
		chosen := message.NewMessageWithContext(msg.Context(), "u", []byte("chosen"))
		chosen.Metadata[event.IDKey] = "5a0fb38c-9d0c-5f1e-8ac5-3d1f0b6ad5f3"
		err := publisher.Publish(followUps, chosen, message.NewMessageWithContext(msg.Context(), "u", []byte("generated and published")))
		return []*message.Message{message.NewMessage("u", []byte("generated and returned"))}, err
	}))
	testkit.Produce(t, record(s.topic, "u", "cause", event.IDKey, "1"))
	testkit.Run(t, r.Pipeline)
	s.eventually("the follow-ups are sent", func() bool { return len(testkit.ReadTopic(t, followUps)) == 3 })
	for _, sent := range testkit.ReadTopic(t, followUps) {
		headers := map[string]string{}
		for _, h := range sent.Headers {
			headers[h.Key] = string(h.Value)
		}
		require.Equal(t, strings.HasPrefix(string(sent.Value), "generated"), header.IsGenerated(headers[event.IDKey], headers), string(sent.Value))
	}
}
