//go:build gate

package brokers_test

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
	"github.com/millrace-go/millrace/retention"
	"github.com/millrace-go/millrace/router"
)

// connector is the function Connect of a broker's package.
type connector func(url string, topics map[string][]string, logger watermill.LoggerAdapter) (*pipeline.Transport, error)

// failures runs the cases that every broker has to pass, except those that cannot happen on this one.
func failures(t *testing.T, connect connector, url string, except ...string) {
	t.Helper()
	for topic, test := range map[string]func(*testing.T, rig){
		"parking": aParkedEventBlocksOnlyItsKey, "replay": aDeadLetterIsPublishedAndReplayed, "shutdown": anInterruptedEventReturns,
		"refusal": eventsThatTheBrokerCannotKeepStayInTheOutbox, "retention": retentionEmptiesTheTables, "unchanged": aNackedEventOfTheAtLeastOnceModeKeepsItsPlace,
	} {
		if !slices.Contains(except, topic) {
			t.Run(topic, func(t *testing.T) { test(t, rig{database{t, testkit.Migrated(t)}, connect, url, topic}) })
		}
	}
}

func aParkedEventBlocksOnlyItsKey(t *testing.T, r rig) {
	r.write(r.topic, "a1", "a2", "b1")
	var fixed atomic.Bool
	r.run(func(msg *message.Message) error {
		if string(msg.Payload) == "a1" && !fixed.Load() {
			return errors.New("not yet")
		}
		return nil
	})
	r.await("string_agg(state, ' ' order by event_id) is not distinct from 'parked blocked done' from millrace.inbox")
	fixed.Store(true)
	r.await("count(*) = 3 from millrace.inbox where state = 'done'")
	order := testkit.Scan[string](t, r.db, "select string_agg(event_id, ' ' order by updated_at) from millrace.inbox")
	require.Equal(testkit.Promise(t), "b1 a1 a2", order)
}

func aDeadLetterIsPublishedAndReplayed(_ *testing.T, r rig) {
	r.write(r.topic, "a1")
	var fixed atomic.Bool
	r.run(func(*message.Message) error {
		if !fixed.Load() {
			return event.Permanent(errors.New("an error\r\nof two lines"))
		}
		return nil
	})
	r.await("count(*) = 1 from millrace.inbox where consumer = 'archive' and state = 'done'")
	fixed.Store(true)
	r.replayTheDeadLetter()
	r.await("count(*) = 2 from millrace.inbox where state = 'done'")
}

func anInterruptedEventReturns(t *testing.T, r rig) {
	r.write(r.topic, "a1")
	var entered atomic.Bool
	first := r.run(func(msg *message.Message) error {
		entered.Store(true)
		<-msg.Context().Done()
		return msg.Context().Err()
	})
	require.Eventually(t, entered.Load, patience, tick)
	require.NoError(t, first.Close())
	require.Zero(t, r.count("millrace.inbox"), "a shutdown is no failure")
	r.run(succeed)
	r.await("count(*) = 1 from millrace.inbox where state = 'done'")
}

func eventsThatTheBrokerCannotKeepStayInTheOutbox(t *testing.T, r rig) {
	testkit.Exec(t, r.db, `insert into millrace.outbox (event_id, topic, partition_key, metadata)
		values ('large', $1, 'large', jsonb_build_object('note', repeat('x', 1100000)))`, r.topic)
	r.write("unknown", "a1")
	r.write(r.topic, "b1")
	running := r.run(succeed)
	r.await("count(*) = 1 from millrace.outbox_parked where state = 'quarantined'")
	r.await("count(*) = 1 from millrace.inbox where event_id = 'b1'")
	require.Eventually(t, func() bool { return running.RelayStats().Held > 0 }, patience, tick)
	require.NoError(t, running.Close())
	require.Equal(testkit.Promise(t), 1, r.count("millrace.outbox_receipt"))
}

func retentionEmptiesTheTables(t *testing.T, r rig) {
	r.write(r.topic, "a1", "b1")
	running := r.run(succeed)
	r.await("count(*) = 2 from millrace.inbox")
	require.NoError(t, running.Close())
	cleaner, err := retention.NewCleaner(r.db, retention.Config{OtherBroker: true, Outbox: time.Millisecond, Inbox: time.Millisecond}, nil)
	require.NoError(t, err)
	for range 2 { // the inbox rows follow their events
		_, err = cleaner.Clean(t.Context())
		require.NoError(t, err)
	}
	for _, table := range []string{"outbox", "outbox_receipt_batch", "inbox"} {
		require.Zero(t, r.count("millrace."+table), table)
	}
}

func aNackedEventOfTheAtLeastOnceModeKeepsItsPlace(t *testing.T, r rig) {
	var failed atomic.Bool
	calls := r.atLeastOnce(func(*message.Message) error {
		if !failed.Swap(true) {
			return errors.New("not yet")
		}
		return nil
	}, "a1", "a2", "a3")
	require.Equal(testkit.Promise(t), []string{"a1", "a1", "a2", "a3"}, calls)
}

func succeed(*message.Message) error { return nil }

// rig is a database and a topic for one case.
type rig struct {
	database
	connect    connector
	url, topic string
}

// write commits events. The id "a2" means version 2 of aggregate a.
func (r rig) write(topic string, ids ...string) {
	r.t.Helper()
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	require.NoError(r.t, err)
	for _, id := range ids {
		require.NoError(r.t, outbox.JoinTx(r.t.Context(), r.db, func(ctx context.Context, tx *sql.Tx) error {
			msg := event.New("order.changed", []byte(id), event.WithID(id), event.Aggregate("order", id[:1], int64(id[1]-'0')))
			return publisher.Publish(topic, event.InTx(ctx, msg, tx))
		}))
	}
}

// runner is a pipeline.Pipeline or a router.Router.
type runner interface {
	Handle(consumer, topic string, handler message.NoPublishHandlerFunc, inner ...message.HandlerMiddleware) error
	Run(ctx context.Context) error
	Running() chan struct{}
	RelayStats() outbox.Stats
	Close() error
}

var (
	quickRetry = middleware.Retry{MaxRetries: 1, InitialInterval: time.Millisecond}
	quickPark  = middleware.Park{MaxRounds: 10_000, MinDelay: tick, MaxDelay: tick}
)

func (r rig) transport() *pipeline.Transport {
	r.t.Helper()
	transport, err := r.connect(r.url, map[string][]string{r.topic: {"mails"}, r.topic + ".dlq": {"archive"}}, watermill.NopLogger{})
	require.NoError(r.t, err)
	return transport
}

func (r rig) pipeline(config pipeline.Config) *pipeline.Pipeline {
	r.t.Helper()
	config.Transport, config.Forwarder.Outbox.PollInterval = r.transport(), tick
	p, err := pipeline.New(r.db, config, nil)
	require.NoError(r.t, err)
	return p
}

// router follows "Without a Kafka client" of docs/guides/other-brokers.md.
func (r rig) router(config router.Config) *router.Router {
	r.t.Helper()
	transport := r.transport()
	config.Publisher, config.MaxMessageBytes, config.Forwarder.Outbox.PollInterval = transport.Publisher, transport.MaxMessageBytes, tick
	config.SubscriberConstructor = func(consumer, _ string) (message.Subscriber, error) { return transport.Subscriber(consumer) }
	made, err := router.New(r.db, config, nil)
	require.NoError(r.t, err)
	return made
}

func (r rig) run(handler message.NoPublishHandlerFunc) runner {
	r.t.Helper()
	config := pipeline.Config{Retry: quickRetry, Park: quickPark, ReplayInterval: tick}
	config.Forwarder.Outbox.MaxAttempts = 1
	return r.runOn(r.pipeline(config), handler)
}

func (r rig) runOn(running runner, handler message.NoPublishHandlerFunc) runner {
	r.t.Helper()
	require.NoError(r.t, running.Handle("mails", r.topic, handler))
	require.NoError(r.t, running.Handle("archive", r.topic+".dlq", succeed))
	ended := make(chan error, 1)
	go func() { ended <- running.Run(r.t.Context()) }()
	select {
	case <-running.Running():
	case err := <-ended:
		r.t.Fatalf("the service did not start: %v", err)
	}
	r.t.Cleanup(func() { require.NoError(r.t, <-ended) })
	return running
}

// atLeastOnce lets two replicas handle the events with NoTransaction on their own routers. It returns the event of each call.
func (r rig) atLeastOnce(handler message.NoPublishHandlerFunc, ids ...string) []string {
	r.t.Helper()
	testkit.Exec(r.t, r.db, "create table call (n serial, id text)")
	for range 2 {
		replica := r.pipeline(pipeline.Config{})
		subscriber, err := replica.SubscriberWith("mails", handlers.ConsumerConfig{NoTransaction: true})
		require.NoError(r.t, err)
		own := message.NewDefaultRouter(watermill.NopLogger{})
		own.AddConsumerHandler("mail", r.topic, subscriber, func(msg *message.Message) error {
			_, err := r.db.Exec("insert into call (id) values ($1)", string(msg.Payload))
			return errors.Join(err, handler(msg))
		})
		testkit.Run(r.t, replica)
		testkit.Run(r.t, own)
	}
	r.write(r.topic, ids...)
	r.await("count(*) = " + strconv.Itoa(len(ids)) + " from millrace.inbox where state = 'done'")
	return testkit.Column[string](r.t, r.db, "select id from call order by n")
}
