package pipeline_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/pipeline"
)

func accept(context.Context, *sql.Tx, int) error { return nil }

// stepLog logs the system of each step.
type stepLog struct{ log *testkit.Log }

func (s stepLog) StartStep(step event.Step, _ *message.Message) func(event.StepResult) {
	s.log.Info(fmt.Sprintf("step %v on %q", step.Kind, step.System), nil)
	return func(event.StepResult) {}
}

func TestNothingSaysKafkaOnAnotherBroker(t *testing.T) {
	t.Parallel()
	for name, config := range map[string]pipeline.Config{"other": {Transport: newSharedClient().transport()}, "postgres": {Broker: pipeline.Postgres}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, dsn := testkit.MigratedDatabase(t)
			log := &testkit.Log{Verbose: true}
			config.Tracer, config.ReplayInterval = stepLog{log}, 10*time.Millisecond
			p, err := pipeline.Open(t.Context(), dsn+"&pool_max_conns=4", config, log)
			require.NoError(t, err)
			m := teamOf(t, db, p)
			job := handlers.Event[int]{Topic: "jobs", Type: "job"}
			require.NoError(t, p.Consume("worker", handlers.ConsumerConfig{}, job.OnSlice(func(context.Context, *sql.Tx, []handlers.Item[int]) error { return nil })))
			stop := testkit.Run(t, p)
			stopRouter := m.run(func(msg *message.Message) error {
				if msg.UUID == "b" {
					return event.Permanent(errors.New("no credit"))
				}
				return nil
			}, p.Middleware)
			m.write("a", "b")
			require.NoError(t, p.JoinTx(t.Context(), func(ctx context.Context, _ *sql.Tx) error { return job.Publish(ctx, p.Outbox(), 1) }))
			require.NoError(t, p.Flush(t.Context()))
			m.await(m.rows, "a done, b dead")
			m.await(m.metrics, `millrace_consumer_applied_total{consumer="worker"} 1`)
			m.await(m.readiness, "OK")
			m.await(func() string { return fmt.Sprint(p.Health(t.Context())) }, "<nil>")
			require.Empty(t, withKafka(strings.Split(m.metrics(), "\n")))
			require.Empty(t, withKafka([]string{p.Publisher().Publish("no topic", message.NewMessage("c", nil)).Error()}))
			require.Empty(t, withKafka([]string{p.Publisher().Publish("jobs", message.NewMessage("d", make([]byte, 2<<20))).Error()}))
			require.Contains(t, m.metrics(), "millrace_broker_"+name+" 1")
			stopRouter()
			stop()

			all := func(string) bool { return true }
			require.Empty(t, withKafka(log.Matching(all)))
			require.Contains(t, strings.Join(log.Matching(all), "\n"), name)
			for _, kind := range []any{event.StepWrite, event.StepSend, event.StepDeliver} {
				require.NotEmpty(t, log.Texts(fmt.Sprintf("^step %v on", kind)))
			}
		})
	}
}

func TestATransportsSubscriptionOutlastsAnOutage(t *testing.T) {
	t.Parallel()
	for _, ownRouter := range []bool{false, true} {
		t.Run(fmt.Sprint("own router: ", ownRouter), func(t *testing.T) {
			t.Parallel()
			db, broker, log := testkit.Migrated(t), newSharedClient(), &testkit.Log{}
			broker.fail()
			p, err := pipeline.New(db, pipeline.Config{Transport: broker.transport()}, log)
			require.NoError(t, err)
			m := teamOf(t, db, p)
			var effects atomic.Int32
			handler := func(*message.Message) error { effects.Add(1); return nil }
			if !ownRouter {
				require.NoError(t, p.Handle(m.name, m.topic, handler))
			}
			testkit.Run(t, p)
			if ownRouter {
				m.run(handler, p.Middleware)
			}
			for _, id := range []string{"a", "b"} { // the broker is down at the start, and again later
				m.await(m.readiness, "Service Unavailable: a subscription to the broker is down")
				require.NotContains(t, m.readiness(), "example-password")
				require.ErrorContains(t, p.Health(t.Context()), "consumer billing: its subscription to orders is down")
				require.Contains(t, m.metrics(), `millrace_consumer_measured{consumer="billing"} 0`)
				m.write(id)
				broker.down.Store(false)
				m.await(m.rows, id+" done")
				m.await(m.readiness, "OK")
				broker.fail()
			}
			require.EqualValues(t, 2, effects.Load())
			require.Contains(t, log.Errors("A subscription is down")[0], "no route to")
			require.Equal(t, "make billing", broker.history())
		})
	}
}

func TestAFailingPingFailsTheProbes(t *testing.T) {
	t.Parallel()
	db, log, transport := testkit.Migrated(t), &testkit.Log{}, newSharedClient().transport()
	var answer atomic.Pointer[func() error]
	transport.Ping = func(context.Context) error { return (*answer.Load())() }
	p, err := pipeline.New(db, pipeline.Config{Transport: transport}, log)
	require.NoError(t, err)
	m := teamOf(t, db, p)
	testkit.Run(t, p)
	for _, ping := range []func() error{func() error { return errors.New("example-password") }, func() error { panic("example-password") }} {
		answer.Store(&ping)
		require.Equal(t, "Service Unavailable: the broker is unreachable: the log has the cause\n", m.readiness())
		require.ErrorContains(t, p.Health(t.Context()), "example-password")
	}
	require.Len(t, log.Errors("The broker does not answer: example-password"), 1)

	answer.Store(new(func() error { <-t.Context().Done(); return nil }))
	ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
	defer cancel()
	require.ErrorContains(t, p.Health(ctx), "Transport.Ping: context deadline exceeded")

	answer.Store(new(func() error { return nil }))
	m.await(m.readiness, "OK")
}

func TestATransportIsClosedAfterTheRelaysLastSend(t *testing.T) {
	t.Parallel()
	db, broker, log := testkit.Migrated(t), newSharedClient(), &testkit.Log{}
	transport := broker.transport()
	gate := gatedPublisher{transport.Publisher, make(chan struct{}, 16), make(chan struct{})}
	transport.Publisher = gate
	p, err := pipeline.New(db, pipeline.Config{Transport: transport}, log)
	require.NoError(t, err)
	require.NoError(t, p.Consume("billing", handlers.ConsumerConfig{},
		handlers.Event[int]{Topic: "orders", Type: "x"}.On(accept), handlers.Event[int]{Topic: "refunds", Type: "x"}.On(accept)))
	_, err = p.Subscriber("unused")
	require.NoError(t, err)
	m := teamOf(t, db, p)
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	ended := started(ctx, t, p)
	m.write("a")
	testkit.Await(t, gate.entered, patience, "the relay does not send")
	stop()
	m.await(func() string { return fmt.Sprint(len(log.Texts("^Subscriber stopped")) >= 4) }, "true") // two topics and their replays
	close(gate.leave)

	require.NoError(t, <-ended)
	require.Equal(t, 1, testkit.Scan[int](t, db, "select count(*) from millrace.outbox_receipt"))
	require.Equal(t, "make billing, make unused, close billing, close unused, close publisher", broker.history())
	require.NoError(t, p.Close())
	require.Equal(t, 3, strings.Count(broker.history(), "close"))
}

func TestAFailedOpenLeavesTheTransportOpen(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.Database(t)
	broker := newSharedClient()
	config := pipeline.Config{Transport: broker.transport(), ConsumeOnly: true}
	_, err := pipeline.Open(t.Context(), dsn, config, watermill.NopLogger{})
	require.ErrorContains(t, err, "lacks migration")
	require.Empty(t, broker.history())

	p, err := pipeline.New(db, config, nil)
	require.NoError(t, err)
	require.NoError(t, p.Close())
	require.Equal(t, "close publisher", broker.history())
}

func TestATransportRefusesWhatItCannotObey(t *testing.T) {
	t.Parallel()
	for want, change := range map[string]func(*pipeline.Config){
		"Broker: remove it or Transport":  func(c *pipeline.Config) { c.Broker = pipeline.Postgres },
		"Brokers: remove it or Transport": func(c *pipeline.Config) { c.Brokers = []string{"127.0.0.1:1"} },
		"Subscriber.Start:":               func(c *pipeline.Config) { c.Subscriber.Start = kafka.StartNewest },
		"Upkeep.Retention.Peers":          func(c *pipeline.Config) { c.Upkeep.Retention.Peers = []string{"shop"} },
		"Transport.Publisher: missing":    func(c *pipeline.Config) { c.Transport.Publisher = nil },
		"Transport.MaxMessageBytes":       func(c *pipeline.Config) { c.Transport.MaxMessageBytes = -1 },
	} {
		config := pipeline.Config{Transport: newSharedClient().transport()}
		change(&config)
		require.ErrorContains(t, config.Validate(), want)
	}

	log, transport := &testkit.Log{}, newSharedClient().transport()
	transport.MaxMessageBytes = 2000
	p, err := pipeline.New(testkit.Migrated(t), pipeline.Config{Transport: transport, Subscriber: kafka.SubscriberConfig{Parallelism: 1}}, log)
	require.NoError(t, err)
	defer p.Close()
	require.Len(t, log.Errors("Subscriber.Parallelism is ignored"), 1)
	require.ErrorContains(t, p.Publisher().Publish("jobs", message.NewMessage("large", make([]byte, 3000))), "the limit is 2000")
	job := handlers.Event[int]{Topic: "jobs", Type: "job"}
	require.ErrorContains(t, p.Listen(job.Listen(func(context.Context, int) error { return nil })), "Listen does not work with a Transport")
	require.ErrorContains(t, p.Consume("late", handlers.ConsumerConfig{StartNewest: true}, job.On(accept)), "do not work with a Transport")
	_, err = p.SubscriberWith("later", handlers.ConsumerConfig{StartAt: time.Now()})
	require.ErrorContains(t, err, "do not work with a Transport")
	require.NoError(t, p.Consume("plain", handlers.ConsumerConfig{}, job.On(accept)))
	require.Empty(t, log.Texts("Parallelism and Batch"))
	require.NoError(t, p.Consume("batched", handlers.ConsumerConfig{Batch: 10}, job.On(accept)))
	require.Len(t, log.Texts("Parallelism and Batch"), 1)
}

func TestUpkeepOnATransportReconcilesAndThenDeletes(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	config := pipeline.Config{Transport: newSharedClient().transport(), Upkeep: pipeline.UpkeepConfig{Mode: pipeline.UpkeepOn, Interval: 50 * time.Millisecond}}
	config.Upkeep.Retention.Outbox, config.Upkeep.Retention.Inbox, config.Upkeep.Retention.Interval = time.Millisecond, time.Millisecond, 50*time.Millisecond
	p, err := pipeline.New(db, config, nil)
	require.NoError(t, err)
	m := teamOf(t, db, p)
	require.NoError(t, p.Handle(m.name, m.topic, nothing))
	testkit.Run(t, p)
	m.write("a")
	m.await(m.metrics, `millrace_consumer_applied_total{consumer="billing"} 1`)
	testkit.AwaitQuery(t, db, 0, patience, 20*time.Millisecond, "select count(*) from millrace.outbox")
	m.await(func() string {
		last := p.ReconciliationStats().Last
		return fmt.Sprint(last.Broker, " ", last.Balanced)
	}, "other true")
}

func TestATransportsPublisherThatLosesEventsIsRefused(t *testing.T) {
	t.Parallel()
	publisher, err := wkafka.NewPublisher(wkafka.PublisherConfig{Brokers: testkit.Kafka(t)}, nil)
	require.NoError(t, err)
	defer publisher.Close()
	_, err = pipeline.New(testkit.DB(t), pipeline.Config{Transport: &pipeline.Transport{Publisher: publisher}}, nil)
	require.ErrorContains(t, err, "RequiredAcks")
}
