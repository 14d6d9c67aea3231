//go:build gate

package move_test

// This file has the service that compare_gate_test.go moves. Its router, handler and middleware are the same on all stacks.

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"sync"
	"sync/atomic"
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

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/middleware"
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
	db          *sql.DB
	publisherOn func(wsql.ContextExecutor) (message.Publisher, error) // a transaction, or the pool
	inTx        transactor
	process     func() process
	// alone returns a subscriber for the downstream consumer if PostgreSQL is the broker. It is nil on Kafka.
	alone func() message.Subscriber
}

type transactor func(ctx context.Context, level sql.IsolationLevel, fn func(context.Context, *sql.Tx) error) error

func ownTransactions(db *sql.DB) transactor {
	return func(ctx context.Context, level sql.IsolationLevel, fn func(context.Context, *sql.Tx) error) error {
		tx, err := db.BeginTx(ctx, &sql.TxOptions{Isolation: level})
		if err != nil {
			return err
		}
		if err := fn(ctx, tx); err != nil {
			return errors.Join(err, tx.Rollback())
		}
		return tx.Commit()
	}
}

func forwardedRows(on wsql.ContextExecutor, schema wsql.SchemaAdapter) (message.Publisher, error) {
	rows, err := wsql.NewPublisher(on, wsql.PublisherConfig{SchemaAdapter: schema}, nil)
	return wforwarder.NewPublisher(rows, wforwarder.PublisherConfig{}), err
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
		db: db, inTx: ownTransactions(db),
		publisherOn: func(on wsql.ContextExecutor) (message.Publisher, error) {
			return forwardedRows(on, wsql.DefaultPostgreSQLSchema{})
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

// atLeastOnce replaces only the publishers and the subscriber, as the guide says. Each setting that a handler could notice has its default.
func atLeastOnce(t *testing.T, broker pipeline.Broker, driver string) stack {
	t.Helper()
	_, dsn := testkit.MigratedDatabase(t)
	db, group := testkit.Open(t, driver, dsn), testkit.Group(t)
	config := pipeline.Config{Broker: broker, ReplayInterval: tick}
	if config.Forwarder.Outbox.PollInterval = quickly; broker != pipeline.Postgres {
		config.Brokers, config.Publisher.Partitioner = testkit.Kafka(t), kafka.PartitionerSarama
	}
	open := func(config pipeline.Config, name string) (*pipeline.Pipeline, message.Subscriber) {
		p, err := pipeline.New(db, config, nil)
		require.NoError(t, err)
		subscriber, err := p.SubscriberWith(name, handlers.ConsumerConfig{NoTransaction: true})
		require.NoError(t, err)
		return p, subscriber
	}
	var running atomic.Pointer[pipeline.Pipeline]
	publisher := func() message.Publisher { return outbox.WithKeys(running.Load().Publisher(), orderKey) }
	s := stack{
		db: db, inTx: ownTransactions(db),
		publisherOn: func(on wsql.ContextExecutor) (message.Publisher, error) {
			rows := publisher()
			if tx, ok := on.(*sql.Tx); ok {
				rows = outbox.WithTx(rows, tx)
			}
			return wforwarder.NewPublisher(rows, wforwarder.PublisherConfig{}), nil
		},
		process: func() process {
			p, subscriber := open(config, group)
			running.Store(p)
			return process{forward: p.Run, subscriber: subscriber, publisher: publisher()}
		},
	}
	if broker == pipeline.Postgres {
		s.alone = func() message.Subscriber {
			reading := config
			reading.ConsumeOnly = true
			p, subscriber := open(reading, testkit.Group(t))
			testkit.Run(t, p)
			return subscriber
		}
	}
	return s
}

// transactionalMode gives the handler the transaction, and writes with the strict publishers, which refuse more than Publisher does.
func transactionalMode(t *testing.T) stack {
	t.Helper()
	db, group := testkit.Migrated(t), testkit.Group(t)
	wrap := func(p message.Publisher) message.Publisher { return outbox.WithKeys(outbox.WithEventIDs(p), orderKey) }
	return stack{
		db: db,
		publisherOn: func(on wsql.ContextExecutor) (message.Publisher, error) {
			rows, err := forwardedRows(on, outbox.SchemaAdapter{})
			return wrap(rows), err
		},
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
			publisher := wrap(p.Outbox())
			return process{p.Run, subscriber, publisher, []message.HandlerMiddleware{p.Middleware, middleware.ReturnThrough(publisher)}}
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
	downstream observer = "a downstream consumer" // it reads both topics, and on Kafka has plain watermill-kafka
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
		stack: on, t: t, orders: "orders", invoices: "invoices",
		observed: map[observation]string{}, scripts: map[string]script{},
	}
	subscriber := on.alone
	if subscriber == nil {
		b.orders, b.invoices = testkit.Topic(t, 1), testkit.Topic(t, 1)
		subscriber = func() message.Subscriber { return plainSubscriber(t, testkit.Group(t)) }
	}
	testkit.Exec(t, b.db, "create table invoice (label text)")
	other := message.NewDefaultRouter(nil)
	for _, topic := range []string{b.orders, b.invoices} {
		other.AddConsumerHandler(topic, topic, subscriber(), func(*message.Message) error { return nil })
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
	publisher, err := b.publisherOn(on)
	if err != nil {
		return err
	}
	for _, msg := range messages {
		msg.SetContext(ctx)
	}
	return publisher.Publish(topic, messages...)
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
