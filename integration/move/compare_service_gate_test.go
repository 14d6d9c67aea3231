//go:build gate

package move_test

// This file has the service that compare_gate_test.go moves. Its router, handler and middleware are the same on both stacks.

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"sync"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	wforwarder "github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

const (
	// labelKey is the metadata that names a message in the observations, whatever its UUID is.
	labelKey = "label"
	quickly  = 10 * time.Millisecond
)

// stack is all that the move changes.
type stack struct {
	db      *sql.DB
	schema  wsql.SchemaAdapter
	wrap    func(message.Publisher) message.Publisher // around the forwarder's publisher
	inTx    func(ctx context.Context, level sql.IsolationLevel, fn func(context.Context, *sql.Tx) error) error
	process func() process
}

// process is what a stack makes at each start.
type process struct {
	forward    func(context.Context) error
	subscriber message.Subscriber
	publisher  message.Publisher // of the handler
	middleware []message.HandlerMiddleware
}

// watermillStack has a server of its own, because the subscriber of watermill-sql v3 waits for each open transaction of its server.
func watermillStack(t *testing.T) stack {
	t.Helper()
	db, group := testkit.Open(t, "postgres", testkit.StartPostgres(t).DSN()), testkit.Group(t)
	newProducer := func() message.Publisher {
		p, err := wkafka.NewPublisher(wkafka.PublisherConfig{Brokers: testkit.Kafka(t), Marshaler: wkafka.NewWithPartitioningMarshaler(orderKey)}, nil)
		require.NoError(t, err)
		return p
	}
	return stack{
		db: db, schema: wsql.DefaultPostgreSQLSchema{}, wrap: func(p message.Publisher) message.Publisher { return p },
		inTx: func(ctx context.Context, level sql.IsolationLevel, fn func(context.Context, *sql.Tx) error) error {
			tx, err := db.BeginTx(ctx, &sql.TxOptions{Isolation: level})
			if err != nil {
				return err
			}
			if err := fn(ctx, tx); err != nil {
				return errors.Join(err, tx.Rollback())
			}
			return tx.Commit()
		},
		process: func() process {
			table, err := wsql.NewSubscriber(db, wsql.SubscriberConfig{
				SchemaAdapter: wsql.DefaultPostgreSQLSchema{}, OffsetsAdapter: wsql.DefaultPostgreSQLOffsetsAdapter{}, PollInterval: quickly,
			}, nil)
			require.NoError(t, err)
			require.NoError(t, table.SubscribeInitialize("forwarder_topic"))
			producer := newProducer()
			t.Cleanup(func() { require.NoError(t, producer.Close()) })
			f, err := wforwarder.NewForwarder(table, producer, watermill.NopLogger{}, wforwarder.Config{})
			require.NoError(t, err)
			return process{forward: f.Run, subscriber: plainSubscriber(t, group), publisher: newProducer()}
		},
	}
}

// millraceStack follows the guide, and leaves each setting that a handler could notice at its default.
func millraceStack(t *testing.T) stack {
	t.Helper()
	db, group := testkit.Migrated(t), testkit.Group(t)
	wrap := func(p message.Publisher) message.Publisher { return outbox.WithKeys(outbox.WithEventIDs(p), orderKey) }
	return stack{
		db: db, schema: outbox.SchemaAdapter{}, wrap: wrap,
		inTx: func(ctx context.Context, level sql.IsolationLevel, fn func(context.Context, *sql.Tx) error) error {
			return outbox.TxConfig{Isolation: level}.JoinTx(ctx, db, fn)
		},
		process: func() process {
			config := pipeline.Config{Brokers: testkit.Kafka(t), ReplayInterval: tick}
			config.Publisher.Partitioner, config.Forwarder.Outbox.PollInterval = kafka.PartitionerSarama, quickly
			p, err := pipeline.New(db, config, nil)
			require.NoError(t, err)
			subscriber, err := p.Subscriber(group)
			require.NoError(t, err)
			return process{p.Run, subscriber, wrap(p.Outbox()), []message.HandlerMiddleware{p.Middleware}}
		},
	}
}

func plainSubscriber(t *testing.T, group string) message.Subscriber {
	t.Helper()
	config := wkafka.DefaultSaramaSubscriberConfig()
	config.Consumer.Offsets.Initial, config.Consumer.MaxWaitTime = sarama.OffsetOldest, tick
	subscriber, err := wkafka.NewSubscriber(wkafka.SubscriberConfig{
		Brokers: testkit.Kafka(t), Unmarshaler: wkafka.DefaultMarshaler{}, ConsumerGroup: group, OverwriteSaramaConfig: config,
	}, nil)
	require.NoError(t, err)
	return subscriber
}

// observer is a place at which the test looks at messages.
type observer string

const (
	writer     observer = "the writer"
	front      observer = "middleware in front"
	behind     observer = "middleware behind"
	handler    observer = "the handler"
	database   observer = "the database"
	downstream observer = "a downstream consumer" // on plain watermill-kafka; it reads both topics
)

// sighting is one call of an observer.
type sighting struct {
	by       observer
	msg      *message.Message // a copy, as it has arrived
	timeLeft time.Duration    // 0 without a deadline
	result   string           // empty while the call runs
	returned int
}

// billing reads the topic orders, and writes the topic invoices. Each has one partition.
type billing struct {
	stack
	t                *testing.T
	orders, invoices string
	stop             func()
	observed         map[observation]string

	mu        sync.Mutex
	scripts   map[string]script // by label
	sightings []*sighting
}

// script is what the handler does with the messages of one label. call counts from 1.
type script func(msg *message.Message, call int) ([]*message.Message, error)

func newBilling(t *testing.T, on stack) *billing {
	t.Helper()
	b := &billing{
		stack: on, t: t, orders: testkit.Topic(t, 1), invoices: testkit.Topic(t, 1),
		observed: map[observation]string{}, scripts: map[string]script{},
	}
	testkit.Exec(t, b.db, "create table invoice (label text)")
	other := message.NewDefaultRouter(nil)
	for _, topic := range []string{b.orders, b.invoices} {
		other.AddConsumerHandler(topic, topic, plainSubscriber(t, testkit.Group(t)), func(*message.Message) error { return nil })
	}
	other.AddMiddleware(b.watch(downstream))
	testkit.Run(t, other)
	b.start()
	return b
}

// start runs the service until stop cancels its context, as a signal would.
func (b *billing) start() {
	p, router := b.process(), message.NewDefaultRouter(nil)
	router.AddPublisherDecorators(message.MessageTransformPublisherDecorator(func(msg *message.Message) { msg.Metadata.Set("decorated", "yes") }))
	router.AddMiddleware(b.watch(front))
	router.AddMiddleware(p.middleware...)
	router.AddMiddleware(b.watch(behind))
	router.AddHandler("bill", b.orders, p.subscriber, b.invoices, p.publisher, b.watch(handler)(b.handle))
	b.stop = start(b.t, func(ctx context.Context) error {
		both, ctx := errgroup.WithContext(ctx)
		both.Go(func() error { return p.forward(ctx) })
		both.Go(func() error { return router.Run(ctx) })
		return both.Wait()
	})
	require.Eventually(b.t, router.IsRunning, patience, quickly)
}

func (b *billing) handle(msg *message.Message) ([]*message.Message, error) {
	label := msg.Metadata[labelKey]
	b.mu.Lock()
	run := b.scripts[label]
	b.mu.Unlock()
	if run == nil {
		return nil, nil
	}
	return run(msg, len(b.seen(handler, label)))
}

func (b *billing) on(label string, run script) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.scripts[label] = run
}

// publish writes messages in a transaction, as the service's repositories do.
func (b *billing) publish(ctx context.Context, topic string, messages ...*message.Message) error {
	return b.inTx(ctx, sql.LevelDefault, func(ctx context.Context, tx *sql.Tx) error {
		return b.publishOn(ctx, tx, topic, messages...)
	})
}

func (b *billing) publishOn(ctx context.Context, on wsql.ContextExecutor, topic string, messages ...*message.Message) error {
	rows, err := wsql.NewPublisher(on, wsql.PublisherConfig{SchemaAdapter: b.schema}, nil)
	if err != nil {
		return err
	}
	for _, msg := range messages {
		msg.SetContext(ctx)
	}
	return b.wrap(wforwarder.NewPublisher(rows, wforwarder.PublisherConfig{})).Publish(topic, messages...)
}

func (b *billing) watch(by observer) message.HandlerMiddleware {
	return func(h message.HandlerFunc) message.HandlerFunc {
		return func(msg *message.Message) (produced []*message.Message, err error) {
			s := &sighting{by: by, msg: msg.CopyWithContext()}
			if deadline, ok := msg.Context().Deadline(); ok {
				s.timeLeft = time.Until(deadline)
			}
			b.mu.Lock()
			b.sightings = append(b.sightings, s)
			b.mu.Unlock()
			result := "panic"
			defer func() {
				b.mu.Lock()
				defer b.mu.Unlock()
				s.result, s.returned = result, len(produced)
			}()
			produced, err = h(msg)
			if result = "nil"; err != nil {
				result = "error"
			}
			return produced, err
		}
	}
}

// seen returns an observer's sightings of these labels, oldest first.
func (b *billing) seen(by observer, labels ...string) (seen []sighting) {
	b.mu.Lock()
	defer b.mu.Unlock()
	for _, s := range b.sightings {
		if s.by == by && slices.Contains(labels, s.msg.Metadata[labelKey]) {
			seen = append(seen, *s)
		}
	}
	return seen
}

func (b *billing) await(by observer, label string) {
	b.t.Helper()
	require.Eventually(b.t, func() bool { return len(b.seen(by, label)) > 0 }, patience, quickly, "%s has not seen %q", by, label)
}

// labelled returns a message of order 7, whose UUID and payload are its label. Pairs of key and value are added to its metadata.
func labelled(label string, pairs ...string) *message.Message {
	msg := message.NewMessage(label, []byte(label))
	msg.Metadata = message.Metadata{labelKey: label, "order_id": "7"}
	for pair := range slices.Chunk(pairs, 2) {
		msg.Metadata[pair[0]] = pair[1]
	}
	return msg
}

// deliver writes messages, and waits until all that follows from those of order 7 has happened.
func (b *billing) deliver(messages ...*message.Message) {
	b.t.Helper()
	last := watermill.NewShortUUID()
	b.on(last, func(msg *message.Message, _ int) ([]*message.Message, error) {
		return []*message.Message{labelled(last + " returned")}, b.publish(msg.Context(), b.invoices, labelled(last+" published"))
	})
	require.NoError(b.t, b.publish(b.t.Context(), b.orders, append(messages, labelled(last))...))
	for _, label := range []string{last, last + " returned", last + " published"} {
		b.await(downstream, label)
	}
}
