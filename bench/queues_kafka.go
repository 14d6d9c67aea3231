package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"github.com/twmb/franz-go/pkg/kgo"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/tools/measure"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

const (
	driverPGX = "pgx"
	driverPQ  = "postgres"

	handledTableSQL = `create table handled (id text collate "C" primary key, at timestamptz not null default now())`
	handledIndexSQL = "create index on handled (at)" // for deleting old ids
	handledSQL      = "insert into handled (id) values ($1) on conflict do nothing"
)

// kafkaContenders are a service on Watermill, its router after the move, and the same handler under Consume. Their backlog lies in the
// topic, so its rate is the consumer's alone.
func kafkaContenders() (all []queueContender) {
	for _, d := range []struct{ driver, suffix, text, made string }{
		{driverPGX, "", "pgx", "pipeline.Open"},
		{driverPQ, "-pq", "lib/pq", "pipeline.New on lib/pq, without DirectURL"},
	} {
		stock := nameKafka + d.suffix
		all = append(all, queueContender{
			name: stock, settings: "Watermill's tuned forwarder, its router, and a table of handled ids, on " + d.text,
			ordered: true, kafka: true, open: watermillKafka{d.driver}.open,
		})
		for _, s := range []struct {
			suffix, text string
			config       handlers.ConsumerConfig
		}{
			{"", "no setting", handlers.ConsumerConfig{}},
			{"-parallel", "Parallelism: 16", handlers.ConsumerConfig{Parallelism: 16}},
			{"-batch", "Batch: 60", handlers.ConsumerConfig{Batch: 60}},
		} {
			consume := "consume" + s.suffix + d.suffix
			all = append(all, queueContender{
				name: "own-router" + s.suffix + d.suffix, settings: fmt.Sprintf("%s; Middleware and SubscriberWith, with %s", d.made, s.text),
				ordered: true, kafka: true, peers: []string{stock, consume}, open: millraceKafka{d.driver, s.config, true}.open,
			}, queueContender{
				name: consume, settings: fmt.Sprintf("%s; Consume, with %s", d.made, s.text),
				ordered: true, kafka: true, peers: []string{stock}, open: millraceKafka{d.driver, s.config, false}.open,
			})
		}
	}
	return all
}

// openDB returns a pool at the turn's distance.
func (t *queueTurn) openDB(driver string) (*sql.DB, error) {
	db, err := sql.Open(driver, t.dsn)
	if err == nil {
		db.SetMaxOpenConns(connections)
		db.SetMaxIdleConns(connections)
	}
	return db, err
}

type millraceKafka struct {
	driver    string
	config    handlers.ConsumerConfig
	ownRouter bool
}

func (m millraceKafka) open(ctx context.Context, t *queueTurn) (queue, error) {
	if err := migrations.Up(ctx, t.db, migrations.Config{}); err != nil {
		return queue{}, err
	}
	logger := watermill.NewSlogLogger(t.errorLog())
	p, closeAll, err := m.connect(ctx, t, logger)
	if err != nil {
		return queue{}, err
	}
	q := queue{write: t.writeThrough(p), run: p.Run, close: closeAll}
	q.fill = func(ctx context.Context) error {
		if err := t.writeBacklog(ctx); err != nil {
			return err
		}
		return t.relayBacklog(ctx, pipeline.Config{Brokers: t.brokers}, logger)
	}
	if m.ownRouter {
		q.run, err = t.onOwnRouter(p, m.config, logger)
	} else {
		err = p.Consume(t.id, m.config, t.changed().On(t.insertEffect))
	}
	if err != nil {
		return queue{}, errors.Join(err, closeAll())
	}
	return q, nil
}

func (m millraceKafka) connect(ctx context.Context, t *queueTurn, logger watermill.LoggerAdapter) (p *pipeline.Pipeline, closeAll func() error, err error) {
	config := pipeline.Config{Brokers: t.brokers, Upkeep: pipeline.UpkeepConfig{Mode: pipeline.UpkeepOn}}
	if m.driver == driverPGX {
		p, err = pipeline.Open(ctx, t.dsn, config, logger)
		return p, p.Close, err
	}
	db, err := t.openDB(m.driver)
	if err != nil {
		return nil, nil, err
	}
	if p, err = pipeline.New(db, config, logger); err != nil {
		return nil, nil, errors.Join(err, db.Close())
	}
	return p, func() error { return errors.Join(p.Close(), db.Close()) }, nil
}

func (t *queueTurn) onOwnRouter(p *pipeline.Pipeline, config handlers.ConsumerConfig, logger watermill.LoggerAdapter) (run func(context.Context) error, err error) {
	router, err := message.NewRouter(message.RouterConfig{}, logger)
	if err != nil {
		return nil, err
	}
	subscriber, err := p.SubscriberWith(t.id, config)
	if err != nil {
		return nil, err
	}
	router.AddMiddleware(p.Middleware)
	router.AddConsumerHandler(t.id, t.topic, subscriber, func(msg *message.Message) error {
		tx, ok := event.TxFromContext(msg.Context())
		if !ok {
			return errNoTransaction
		}
		return t.book(msg, tx)
	})
	return together(p.Run, router.Run), nil
}

func together(one, other func(context.Context) error) func(context.Context) error {
	return func(ctx context.Context) error {
		both, ctx := errgroup.WithContext(ctx)
		both.Go(func() error { return one(ctx) })
		both.Go(func() error { return other(ctx) })
		return both.Wait()
	}
}

// relayBacklog runs a pipeline without consumers until the backlog is in the topic.
func (t *queueTurn) relayBacklog(ctx context.Context, config pipeline.Config, logger watermill.LoggerAdapter) error {
	p, err := pipeline.New(t.db, config, logger)
	if err != nil {
		return err
	}
	running, stop := context.WithTimeout(ctx, topicTimeout)
	defer stop()
	group, running := errgroup.WithContext(running)
	group.Go(func() error { return p.Run(running) })
	group.Go(func() error {
		defer stop()
		for {
			records, err := t.relayed(running, config)
			if err != nil || records >= int64(t.options.events) {
				return err
			}
			if err := backoff.Sleep(running, 50*time.Millisecond); err != nil {
				return fmt.Errorf("only %d of %d events were relayed: %w", records, t.options.events, err)
			}
		}
	})
	return errors.Join(group.Wait(), p.Close())
}

func (t *queueTurn) relayed(ctx context.Context, config pipeline.Config) (events int64, err error) {
	if config.Broker != pipeline.Postgres {
		return measure.Appended(ctx, t.admin, t.topic)
	}
	err = t.db.QueryRowContext(ctx, "select count(*) from millrace.outbox_receipt").Scan(&events)
	return events, err
}

// watermillKafka has Watermill's own middleware for retries and panics.
type watermillKafka struct{ driver string }

func (w watermillKafka) open(ctx context.Context, t *queueTurn) (q queue, err error) {
	logger, relay := watermill.NewSlogLogger(t.errorLog()), measure.Forwarder{Tuned: true}
	if err := errors.Join(relay.CreateTables(t.db), t.exec(ctx, handledTableSQL, handledIndexSQL)); err != nil {
		return queue{}, err
	}
	db, err := t.openDB(w.driver)
	if err != nil {
		return queue{}, err
	}
	write := func(ctx context.Context, numbers []int) error {
		messages, err := t.newMessages(numbers)
		if err != nil {
			return err
		}
		return outbox.IndependentTx(ctx, db, func(ctx context.Context, tx *sql.Tx) error {
			if _, err := tx.ExecContext(ctx, orderSQL, numbers[0]); err != nil {
				return err
			}
			return relay.Write(tx, t.topic, messages)
		})
	}
	run := func(ctx context.Context) (err error) {
		publisher, err := wkafka.NewPublisher(relay.PublisherConfig(t.brokers), logger)
		if err != nil {
			return err
		}
		defer func() { err = errors.Join(err, publisher.Close()) }()
		router, err := message.NewRouter(message.RouterConfig{}, logger)
		if err != nil {
			return err
		}
		if err := errors.Join(relay.Add(router, db, publisher, logger), w.addConsumer(t, router, db, logger)); err != nil {
			return err
		}
		return router.Run(ctx)
	}
	return queue{write: write, fill: t.produceBacklog, run: run, close: db.Close}, nil
}

func (t *queueTurn) stockSubscriber(logger watermill.LoggerAdapter) (message.Subscriber, error) {
	config := wkafka.DefaultSaramaSubscriberConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	return wkafka.NewSubscriber(wkafka.SubscriberConfig{
		Brokers: t.brokers, ConsumerGroup: t.id, Unmarshaler: wkafka.DefaultMarshaler{}, OverwriteSaramaConfig: config,
	}, logger)
}

func (watermillKafka) addConsumer(t *queueTurn, router *message.Router, db *sql.DB, logger watermill.LoggerAdapter) error {
	subscriber, err := t.stockSubscriber(logger)
	if err != nil {
		return err
	}
	router.AddConsumerHandler(t.id, t.topic, subscriber, func(msg *message.Message) error {
		return t.applyOnce(msg.Context(), db, msg)
	}).AddMiddleware(middleware.Retry{MaxRetries: 3, InitialInterval: 100 * time.Millisecond}.Middleware, middleware.Recoverer)
	return nil
}

// applyOnce uses database/sql alone, so that Watermill pays for none of Millrace's code.
func (t *queueTurn) applyOnce(ctx context.Context, db *sql.DB, msg *message.Message) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // an earlier error is returned, or the transaction has committed
	result, err := tx.ExecContext(ctx, handledSQL, msg.UUID)
	if err != nil {
		return err
	}
	if inserted, err := result.RowsAffected(); err != nil || inserted == 0 {
		return err
	}
	if err := t.book(msg, tx); err != nil {
		return err
	}
	return tx.Commit()
}

// produceBacklog bypasses Watermill's forwarder, which would take longer than the measurement.
func (t *queueTurn) produceBacklog(ctx context.Context) error {
	return batches(t.options.events, func(numbers []int) error {
		messages, err := t.newMessages(numbers)
		if err != nil {
			return err
		}
		records := make([]*kgo.Record, len(messages))
		for i, msg := range messages {
			headers := []kgo.RecordHeader{{Key: wkafka.UUIDHeaderKey, Value: []byte(msg.UUID)}}
			for name, value := range msg.Metadata {
				headers = append(headers, kgo.RecordHeader{Key: name, Value: []byte(value)})
			}
			records[i] = &kgo.Record{Topic: t.topic, Key: []byte(msg.Metadata[event.AggregateIDKey]), Value: msg.Payload, Headers: headers}
		}
		return t.admin.ProduceSync(ctx, records...).FirstErr()
	})
}

func (t *queueTurn) newMessages(numbers []int) ([]*message.Message, error) {
	messages := make([]*message.Message, len(numbers))
	for i, n := range numbers {
		c := t.newChange(n)
		encoded, err := json.Marshal(c)
		if err != nil {
			return nil, err
		}
		messages[i] = message.NewMessage(eventID(n), encoded)
		messages[i].Metadata.Set(event.AggregateIDKey, c.Order)
		if t.eventsPerEffect > 1 {
			messages[i].Metadata.Set(cqrsNameKey, t.cqrsName(n))
		}
	}
	return messages, nil
}
