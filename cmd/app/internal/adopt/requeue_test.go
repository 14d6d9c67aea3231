package adopt_test

import (
	"testing"

	sql4 "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/requeuer"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// givenUp returns a message as a handler's PoisonQueue publishes it, or as the Requeuer returns it.
func (s *shop) givenUp(id, handler, retries string) *message.Message {
	msg := entry(id, "topic_poisoned", s.topic, "handler_poisoned", handler, "reason_poisoned", "no stock")
	if retries != "" {
		msg.Metadata[requeuer.RetriesKey] = retries
	}
	return msg
}

func (s *shop) requeueTable() message.Publisher {
	publisher, err := sql4.NewPublisher(sql4.BeginnerFromStdSQL(s.db), sql4.PublisherConfig{
		SchemaAdapter: sql4.PostgreSQLQueueSchema{GeneratePayloadType: func(string) string { return "bytea" }}, AutoInitializeSchema: true,
	}, nil)
	require.NoError(s.t, err)
	return publisher
}

func TestAMessageIsMarkedOnlyIfOneOfItsCopiesHasSucceeded(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	me, mail, poison := s.group, testkit.Group(t), testkit.Topic(t, 1)
	require.NoError(t, s.kafka.Publish(s.topic,
		entry("waits"), entry("waits-for-mail"), entry("unread"), entry("enveloped"),
		entry("waits-again"), s.givenUp("waits-again", me, "1"),
		entry("mended"), s.givenUp("mended", me, "1"), // the requeuer has not deleted its row
		entry("mended-by-mail"), s.givenUp("mended-by-mail", mail, "1"),
		entry("given-up"), s.givenUp("given-up", me, "1"), s.givenUp("given-up", me, "2")))
	s.commitEnds(me)
	s.commitEnds(mail)
	marks := func(consumer string) string {
		return s.value("string_agg(event_id || ' ' || state, ', ' order by event_id) from millrace.inbox where event_id not like 'derived:%' and consumer = '" + consumer + "'")
	}
	s.run(0, s.ofConsumer("import", "--yes")...)

	require.NoError(t, s.requeueTable().Publish("requeue", s.givenUp("waits", me, ""), s.givenUp("waits-again", me, "1"),
		s.givenUp("mended", me, ""), s.givenUp("mended-by-mail", me, "")))
	require.Contains(t, s.run(3, "adopt", "plan", "--consumer", "renamed", "--group", me, "--topic", s.topic).text, "--handler")
	s.run(0, "adopt", "import", "--consumer", mail, "--topic", s.topic, "--yes")
	require.Contains(t, marks(mail), "waits done", "only the handler that failed needs the message again")

	require.NoError(t, s.requeueTable().Publish("requeue", s.givenUp("waits-for-mail", mail, "")))
	require.NoError(t, s.kafka.Publish(s.topic, s.givenUp("unread", me, "1")))
	require.NoError(t, s.kafka.Publish(poison, s.givenUp("given-up", me, "2")))
	s.write(s.givenUp("enveloped", me, "1"))
	importing, verify := s.ofConsumer("import", "--poison-topic", poison, "--yes"), s.ofConsumer("verify", "--poison-topic", poison)
	const want = "given-up dead, mended done, mended-by-mail done, waits-for-mail done"
	s.run(3, verify...)
	s.run(0, importing...)
	require.Equal(testkit.Promise(t), want, marks(me))

	s.run(0, s.importing()...) // the envelope moves to the outbox
	require.Contains(t, s.run(0, verify...).text, "4 poison messages of this consumer wait in table")
	s.run(0, importing...)
	require.Equal(testkit.Promise(t), want, marks(me))
}

func TestNobodyIsAdvisedToDeleteWaitingMessages(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	require.NoError(t, s.requeueTable().Publish("requeue", s.givenUp("a", "book", "")))
	for _, r := range []result{s.run(0, "adopt", "plan", "--topic", s.topic), s.run(3, "adopt", "import", "--table", "watermill_requeue", "--yes")} {
		require.Contains(t, r.text, "Keep these rows")
		require.NotContains(t, r.text, "delete these")
	}
}

func TestPoisonMessagesAndRequeuedCopiesPassTheTriggerUnderTheirID(t *testing.T) {
	t.Parallel()
	s := newShop(t, queueDelete)
	orders, poison := s.topic, testkit.Topic(t, 1)
	s.run(0, s.importing()...)
	toOrders := []*message.Message{entry("a"), entry("a", "note", "other"), s.givenUp("a", "book", "1"), s.givenUp("a", "book", "1"), s.givenUp("a", "book", "2")}
	toPoison := []*message.Message{s.givenUp("a", "book", ""), s.givenUp("a", "mail", ""), s.givenUp("a", "mail", "")}
	s.write(toOrders...)
	s.topic = poison
	s.write(toPoison...)
	s.run(0, rollingBack()...)
	s.run(0, s.importing()...)
	s.relay()
	s.await("bool_and(state = 'sent') from millrace.outbox_status")

	for topic, want := range map[string][]string{orders: {"a a  ", "a a book 1", "a a book 2"}, poison: {"a a book ", "a a mail "}} {
		var got []string
		for _, r := range testkit.ReadTopic(t, topic) {
			h := map[string]string{}
			for _, header := range r.Headers {
				h[header.Key] = string(header.Value)
			}
			got = append(got, h["_watermill_message_uuid"]+" "+h["event_id"]+" "+h["handler_poisoned"]+" "+h[requeuer.RetriesKey])
		}
		require.Equal(testkit.Promise(t), want, got)
	}
	s.run(0, "reconcile", "run")
}
