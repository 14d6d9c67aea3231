package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/measure"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox/sqlv4"
	"github.com/millrace-go/millrace/pipeline"
)

// orderService is the program of "end-to-end" and "faults". It has an outbox and a handler that skips duplicates. Most also
// have a relay to Kafka.
type orderService interface {
	createTables(ctx context.Context, t *turn) error
	publish(tx *sql.Tx, topic string, msg *message.Message) error
	// open returns a queue that has only run and close.
	open(ctx context.Context, t *queueTurn, relayOnly bool) (queue, error)
}

// placeOrder is the business transaction. It uses database/sql alone, so that Watermill pays for none of Millrace's code.
func placeOrder(ctx context.Context, s orderService, db *sql.DB, topic string, c change) error {
	msg, err := c.message()
	if err != nil {
		return err
	}
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer tx.Rollback() //nolint:errcheck // an earlier error is returned, or the transaction has committed
	if _, err := tx.ExecContext(ctx, orderSQL, c.Event); err != nil {
		return err
	}
	if err := s.publish(tx, topic, msg); err != nil {
		return err
	}
	return tx.Commit()
}

func (c change) message() (*message.Message, error) {
	encoded, err := json.Marshal(c)
	if err != nil {
		return nil, err
	}
	msg := message.NewMessage(watermill.NewUUID(), encoded)
	msg.Metadata.Set(event.PartitionKeyKey, c.Order)
	return msg, nil
}

func (t *turn) poisonTopic() string { return t.topic + ".dlq" }

// millraceService has the router of the README's program, and watermill-sql's publisher.
type millraceService struct{ batch int }

func (millraceService) createTables(ctx context.Context, t *turn) error {
	return migrations.Up(ctx, t.db, tablesOf(t.contender))
}

func (millraceService) publish(tx *sql.Tx, topic string, msg *message.Message) error {
	publisher, err := wsql.NewPublisher(wsql.TxFromStdSQL(tx), wsql.PublisherConfig{SchemaAdapter: sqlv4.SchemaAdapter{}}, nil)
	if err != nil {
		return err
	}
	return publisher.Publish(topic, msg)
}

func (m millraceService) open(ctx context.Context, t *queueTurn, relayOnly bool) (queue, error) {
	config, logger := pipeline.Config{Brokers: t.brokers}, watermill.NewSlogLogger(t.errorLog())
	config.Connection.Dialer = t.distance.dial
	p, err := pipeline.Open(ctx, t.dsn, config, logger)
	if err != nil {
		return queue{}, err
	}
	if relayOnly {
		return queue{run: p.Run, close: p.Close}, nil
	}
	run, err := t.onOwnRouter(p, handlers.ConsumerConfig{Batch: m.batch}, logger)
	if err != nil {
		return queue{}, errors.Join(err, p.Close())
	}
	return queue{run: run, close: p.Close}, nil
}

// watermillService has Watermill's forwarder, Retry for about 3 s, and a table of handled ids.
type watermillService struct {
	relay measure.Forwarder
	// poison adds PoisonQueue. Without it, the subscriber delivers a failed event again, and the event's partition waits.
	poison bool
}

func (w watermillService) createTables(ctx context.Context, t *turn) error {
	return errors.Join(w.relay.CreateTables(t.db), t.exec(ctx, handledTableSQL, handledIndexSQL))
}

func (w watermillService) publish(tx *sql.Tx, topic string, msg *message.Message) error {
	return w.relay.Write(tx, topic, []*message.Message{msg})
}

func (w watermillService) open(_ context.Context, t *queueTurn, relayOnly bool) (queue, error) {
	logger := watermill.NewSlogLogger(t.errorLog())
	ps, db, err := t.openForwarder(w.relay, logger)
	if err != nil || relayOnly {
		return queue{run: ps.relay, close: ps.close}, err
	}
	subscriber, subscriberErr := ps.subscriber(t.id)
	poison, poisonErr := middleware.PoisonQueue(ps.Publisher, t.poisonTopic())
	if err := errors.Join(subscriberErr, poisonErr); err != nil {
		return queue{}, errors.Join(err, ps.close())
	}
	router := message.NewDefaultRouter(logger)
	if w.poison {
		router.AddMiddleware(poison)
	}
	retry := middleware.Retry{MaxRetries: 5, InitialInterval: 100 * time.Millisecond, MaxInterval: 2 * time.Second, Multiplier: 2}
	router.AddMiddleware(retry.Middleware, middleware.Recoverer)
	router.AddConsumerHandler(t.id, t.topic, subscriber, func(msg *message.Message) error { return t.applyOnce(msg.Context(), db, msg) })
	// Close waits until the subscriber has committed its offsets and left its group.
	return queue{run: together(ps.relay, router.Run), close: func() error { return errors.Join(subscriber.Close(), ps.close()) }}, nil
}
