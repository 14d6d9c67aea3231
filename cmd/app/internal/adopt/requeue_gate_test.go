//go:build gate

package adopt_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	sql4 "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/components/requeuer"
	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

// The old system publishes everything through its forwarder. Its forwarder and its requeuer never stop.
func TestMessagesInAPoisonQueueAndADelayedRequeuerTakeEffectOnce(t *testing.T) {
	t.Parallel()
	l := &live{shop: newShop(t, queue)}
	poison, beginner := testkit.Topic(t, 1), sql4.BeginnerFromStdSQL(l.db)
	l.exec("create table effect (id text)")
	rows, err := sql4.NewPublisher(beginner, sql4.PublisherConfig{SchemaAdapter: sql4.PostgreSQLQueueSchema{}}, nil)
	require.NoError(t, err)
	publisher := forwarder.NewPublisher(rows, forwarder.PublisherConfig{ForwarderTopic: sqlTopic})
	publish := func(ids ...string) {
		for _, id := range ids {
			msg := entry(id)
			msg.Payload = fmt.Appendf(nil, `{"id":  %q}`, id)
			require.NoError(t, publisher.Publish(l.topic, msg))
		}
	}
	old, err := forwarder.NewForwarder(l.subscriber(), l.kafkaPublisher(), watermill.NopLogger{}, forwarder.Config{ForwarderTopic: sqlTopic})
	require.NoError(t, err)
	l.start(old.Run)
	requeuer, err := sql4.NewPostgreSQLDelayedRequeuer(sql4.DelayedRequeuerConfig{
		DB: beginner, Publisher: publisher, DelayOnError: &wmiddleware.DelayOnError{InitialInterval: time.Hour, MaxInterval: time.Hour, Multiplier: 1},
	})
	require.NoError(t, err)
	l.start(requeuer.Run)
	l.await("to_regclass('watermill_requeue') is not null")
	due := func(pattern string) {
		l.exec(`update watermill_requeue set metadata = metadata::jsonb || '{"_watermill_delayed_until": "2000-01-01T00:00:00Z"}' where uuid like $1`, pattern)
	}

	config := wkafka.DefaultSaramaSubscriberConfig()
	config.Consumer.Offsets.Initial, config.Consumer.Offsets.AutoCommit.Interval = sarama.OffsetOldest, 5*tick
	subscriber, err := wkafka.NewSubscriber(wkafka.SubscriberConfig{
		Brokers: l.brokers, Unmarshaler: wkafka.DefaultMarshaler{}, ConsumerGroup: l.group, OverwriteSaramaConfig: config,
	}, nil)
	require.NoError(t, err)
	errInvalid := errors.New("invalid")
	poisonQueue, err := wmiddleware.PoisonQueueWithFilter(publisher, poison, func(err error) bool { return errors.Is(err, errInvalid) })
	require.NoError(t, err)
	router := message.NewDefaultRouter(watermill.NopLogger{})
	router.AddConsumerHandler(l.group, l.topic, subscriber, func(msg *message.Message) error {
		switch {
		case strings.HasPrefix(msg.UUID, "poison"):
			return errInvalid
		case strings.HasPrefix(msg.UUID, "waits"):
			return errors.New("the bank is down")
		}
		_, err := l.db.Exec("insert into effect values ($1)", msg.UUID)
		return err
	}).AddMiddleware(append(requeuer.Middleware(), poisonQueue)...)
	l.stopConsumer = l.start(func(ctx context.Context) error { return errors.Join(router.Run(ctx), subscriber.Close()) })

	publish("poison-1", "waits-1", "waits-twice", "ok-1")
	l.await("count(*) = 1 from effect")
	l.await("bool_and(acked) from " + table)
	l.stopRelay = l.relay()
	l.run(0, l.importing()...)
	publish("poison-2", "waits-2", "waits-paused", "ok-2")
	l.await("count(*) = 2 from effect")
	due("waits-twice")
	l.await("exists (select from watermill_requeue where metadata ->> '_watermill_requeuer_retries' = '1')")
	l.await("bool_and(state = 'sent') from millrace.outbox_status")

	l.run(0, "outbox", "pause", "--topic", l.topic, "--reason", "test")
	l.stopWithoutLag()
	publish("ok-3")
	due("waits-paused")
	l.await("count(*) = 3 from watermill_requeue")
	l.run(0, l.ofConsumer("import", "--poison-topic", poison, "--yes")...)
	verify := l.ofConsumer("verify", "--poison-topic", poison)
	l.run(0, verify...)

	p, err := pipeline.New(l.db, pipeline.Config{Brokers: l.brokers, ConsumeOnly: true}, nil)
	require.NoError(t, err)
	p.Router().AddMiddleware(middleware.IDFromUUID)
	require.NoError(t, p.Handle(l.group, l.topic, func(msg *message.Message) error {
		tx, _ := event.TxFromContext(msg.Context())
		_, err := tx.Exec("insert into effect values ($1)", msg.UUID)
		return err
	}))
	l.stopConsumer = l.start(p.Run)
	l.run(0, "outbox", "resume", "--topic", l.topic, "--reason", "test")
	due("%")
	l.run(0, "dlq", "replay", "poison-1", "poison-2", "--consumer", l.group, "--reason", "test")
	l.await("count(*) = 0 from watermill_requeue")
	l.await("bool_and(state = 'sent') from millrace.outbox_status")
	l.await("bool_and(state = 'done') from millrace.inbox")
	l.stopWithoutLag()

	require.Equal(testkit.Promise(t), "ok-1 ok-2 ok-3 poison-1 poison-2 waits-1 waits-2 waits-paused waits-twice",
		l.value("string_agg(id, ' ' order by id) from effect"))
	l.run(0, verify...)
	l.run(0, "adopt", "verify")
	require.NotContains(t, l.run(0, "reconcile", "run").text, `"awaiting"`)

	const copies = "count(*) from millrace.outbox where metadata ? 'adopted_row'"
	require.NotEqual(t, "0", l.value(copies))
	l.stopRelay()
	l.exec("create or replace function millrace.clock() returns timestamptz language sql volatile as $$ select clock_timestamp() + interval '60 days' $$")
	l.run(0, "reconcile", "run")
	r := l.run(0, "retention", "run", "--yes")
	require.Equal(t, "0", l.value(copies), r.text)
}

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
