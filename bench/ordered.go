package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"flag"

	"github.com/ThreeDotsLabs/watermill"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

// oneInTen is the actsOn of a handler that ignores most events, as real ones do.
const oneInTen = 10

// parseOrdered reads the flags of "ordered", which is a comparison of queues on a backlog of one key.
func parseOrdered(args []string) (queueOptions, error) {
	o := queueOptions{options: defaults(), backlogOnly: true, warmUp: true}
	o.events, o.keys, o.contenders = 1000, 1, namesOf(orderedContenders())
	flags := flag.NewFlagSet("bench ordered", flag.ContinueOnError)
	o.defineDistance(flags)
	if err := o.parse(flags, args, o.contenders); err != nil {
		return o, err
	}
	if o.events < 2*oneInTen {
		return o, errors.New("events: at least 20, because a rate needs two effects")
	}
	return o, o.validateDistance()
}

// orderedContenders are a Watermill service whose handler writes through its own pool, and the same service in both of Millrace's modes.
func orderedContenders() (all []queueContender) {
	for _, broker := range []struct {
		name, peer string
		kafka      bool
		open       openQueue
	}{
		{"postgres", nameSQL, false, openSQLOnPool},
		{"kafka", nameKafka, true, openKafkaOnPool},
	} {
		for _, handler := range []struct {
			suffix, text string
			actsOn       int
		}{
			{"", "every event", 1},
			{"-ignoring", "1 event in 10", oneInTen},
		} {
			peer := broker.peer + "-pool" + handler.suffix
			add := func(name, settings string, scale int, open openQueue, peers ...string) {
				all = append(all, queueContender{
					name: name, settings: settings + "; it acts on " + handler.text, ordered: true, kafka: broker.kafka, peers: peers, open: open,
					actsOn: handler.actsOn, scale: scale,
				})
			}
			// An ignored event is quick without a transaction, so those contenders get more events for a run of the same length.
			add(peer, "Watermill's defaults; the handler uses its own pool", handler.actsOn, broker.open)
			add("no-transaction-"+broker.name+handler.suffix, "SubscriberWith and NoTransaction, without middleware; the handler uses its own pool",
				handler.actsOn, movedService{kafka: broker.kafka, noTransaction: true}.open, peer)
			withIDs := broker.peer + "-ids" + handler.suffix
			if broker.kafka { // watermill-sql needs no such table, and "queues" measures its own transaction
				add(withIDs, "Watermill's router; the handler's transaction also inserts the message's id", 1, openKafkaWithIDs)
			}
			add("transaction-"+broker.name+handler.suffix, "Subscriber and Middleware; the handler uses the event's transaction",
				1, movedService{kafka: broker.kafka}.open, peer, withIDs)
		}
	}
	return append(all, cqrsContenders()...)
}

// actsOn reports whether the turn's handler inserts a row for the nth event.
func (t *queueTurn) actsOn(n int) bool { return (n+1)%t.eventsPerEffect == 0 }

// executor is a pool or a transaction.
type executor interface {
	ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error)
}

// book is the work of a Watermill handler.
func (t *queueTurn) book(msg *message.Message, on executor) error {
	defer t.took(1)
	var c change
	if err := json.Unmarshal(msg.Payload, &c); err != nil || !t.actsOn(c.Event) {
		return err
	}
	if _, err := on.ExecContext(msg.Context(), effectSQL, c.Event); err != nil || t.afterEffect == nil {
		return err
	}
	return t.afterEffect(msg.Context(), c.Event)
}

// onPool returns a queue whose handler has a pool of its own. The caller adds the backlog.
func (t *queueTurn) onPool(subscriber message.Subscriber) (queue, error) {
	pool, err := t.openDB(driverPGX)
	if err != nil {
		return queue{}, err
	}
	router := message.NewDefaultRouter(watermill.NewSlogLogger(t.errorLog()))
	router.AddConsumerHandler(t.id, t.topic, subscriber, func(msg *message.Message) error { return t.book(msg, pool) })
	return queue{run: router.Run, close: pool.Close}, nil
}

// stockSQL returns watermill-sql with its defaults, and creates the tables of the turn's topic.
func (t *queueTurn) stockSQL() (*wsql.Publisher, *wsql.Subscriber, error) {
	schema, logger := wsql.DefaultPostgreSQLSchema{}, watermill.NewSlogLogger(t.errorLog())
	subscriber, subscriberErr := wsql.NewSubscriber(wsql.BeginnerFromPgx(t.pool), wsql.SubscriberConfig{
		SchemaAdapter: schema, OffsetsAdapter: wsql.DefaultPostgreSQLOffsetsAdapter{},
	}, logger)
	publisher, publisherErr := wsql.NewPublisher(wsql.BeginnerFromPgx(t.pool), wsql.PublisherConfig{SchemaAdapter: schema}, logger)
	if err := errors.Join(subscriberErr, publisherErr); err != nil {
		return nil, nil, err
	}
	return publisher, subscriber, subscriber.SubscribeInitialize(t.topic)
}

func openSQLOnPool(_ context.Context, t *queueTurn) (queue, error) {
	publisher, subscriber, err := t.stockSQL()
	if err != nil {
		return queue{}, err
	}
	q, err := t.onPool(subscriber)
	q.write = func(_ context.Context, numbers []int) error {
		messages, err := t.newMessages(numbers)
		if err != nil {
			return err
		}
		return publisher.Publish(t.topic, messages...)
	}
	return q, err
}

func openKafkaOnPool(_ context.Context, t *queueTurn) (queue, error) {
	subscriber, err := t.stockSubscriber(watermill.NewSlogLogger(t.errorLog()))
	if err != nil {
		return queue{}, err
	}
	q, err := t.onPool(subscriber)
	q.fill = t.produceBacklog
	return q, err
}

func openKafkaWithIDs(ctx context.Context, t *queueTurn) (queue, error) {
	if err := t.exec(ctx, handledTableSQL, handledIndexSQL); err != nil {
		return queue{}, err
	}
	db, err := t.openDB(driverPGX)
	if err != nil {
		return queue{}, err
	}
	logger := watermill.NewSlogLogger(t.errorLog())
	router := message.NewDefaultRouter(logger)
	if err := (watermillKafka{}).addConsumer(t, router, db, logger); err != nil {
		return queue{}, errors.Join(err, db.Close())
	}
	return queue{fill: t.produceBacklog, run: router.Run, close: db.Close}, nil
}

// movedService is the same service on Millrace. Its backlog is relayed first, so its rate is the consumer's alone.
type movedService struct{ kafka, noTransaction, cqrs bool }

func (m movedService) open(ctx context.Context, t *queueTurn) (queue, error) {
	if err := migrations.Up(ctx, t.db, migrations.Config{}); err != nil {
		return queue{}, err
	}
	config, logger := pipeline.Config{Broker: pipeline.Postgres}, watermill.NewSlogLogger(t.errorLog())
	if m.kafka {
		config = pipeline.Config{Brokers: t.brokers}
	}
	p, err := pipeline.Open(ctx, t.dsn, config, logger)
	if err != nil {
		return queue{}, err
	}
	q, err := m.consume(t, p, logger)
	if err != nil {
		return queue{}, errors.Join(err, p.Close())
	}
	q.write = t.writeKeyed(p)
	q.fill = func(ctx context.Context) error {
		if err := t.writeBacklog(ctx); err != nil {
			return err
		}
		return t.relayBacklog(ctx, config, logger)
	}
	return q, nil
}

func (m movedService) consume(t *queueTurn, p *pipeline.Pipeline, logger watermill.LoggerAdapter) (queue, error) {
	if m.cqrs {
		run, err := t.onCQRS(p, logger)
		return queue{run: run, close: p.Close}, err
	}
	if !m.noTransaction {
		run, err := t.onOwnRouter(p, handlers.ConsumerConfig{}, logger)
		return queue{run: run, close: p.Close}, err
	}
	subscriber, err := p.SubscriberWith(t.id, handlers.ConsumerConfig{NoTransaction: true})
	if err != nil {
		return queue{}, err
	}
	own, err := t.onPool(subscriber)
	return queue{run: together(p.Run, own.run), close: func() error { return errors.Join(p.Close(), own.close()) }}, err
}

// writeKeyed writes Watermill's messages, which have a key and no aggregate.
func (t *queueTurn) writeKeyed(p *pipeline.Pipeline) func(ctx context.Context, numbers []int) error {
	return func(ctx context.Context, numbers []int) error {
		messages, err := t.newMessages(numbers)
		if err != nil {
			return err
		}
		return p.JoinTx(ctx, func(ctx context.Context, _ *sql.Tx) error {
			for _, msg := range messages {
				msg.Metadata.Set(event.PartitionKeyKey, msg.Metadata[event.AggregateIDKey])
				delete(msg.Metadata, event.AggregateIDKey)
				msg.SetContext(ctx)
			}
			return p.Outbox().Publish(t.topic, messages...)
		})
	}
}
