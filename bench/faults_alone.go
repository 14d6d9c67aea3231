package main

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/pipeline"
)

const (
	nameAlone = "millrace-alone"

	// sqlTopic names watermill-sql's tables.
	sqlTopic = "orders"
)

// aloneContenders are the services without Kafka. Their handlers write in the transaction that records the event as handled.
func aloneContenders() map[string]faultContender {
	return map[string]faultContender{
		nameSQL:   {orderService: sqlService{}, settings: "the default table and batches of 100, a poll every 10 ms, the insert in the subscriber's transaction"},
		nameAlone: {orderService: aloneService{}, settings: "pipeline.Open, its subscriber and Middleware, with no setting but the broker"},
	}
}

// aloneFaults are the faults that aloneContenders meet.
func aloneFaults() []fault {
	return []fault{
		{"kill-alone", (*faultTurn).killHalfway},
		{"backlog-alone", (*faultTurn).startBehindBacklog},
	}
}

// aloneService is millraceService on PostgreSQL alone.
type aloneService struct{ millraceService }

func (aloneService) open(ctx context.Context, t *queueTurn, _ bool) (queue, error) {
	logger := watermill.NewSlogLogger(t.errorLog())
	p, err := pipeline.Open(ctx, t.dsn, pipeline.Config{Broker: pipeline.Postgres}, logger)
	if err != nil {
		return queue{}, err
	}
	router := message.NewDefaultRouter(logger)
	router.AddMiddleware(p.Middleware)
	for consumer := range t.consumers {
		name := fmt.Sprint(t.id, "-", consumer)
		subscriber, err := p.Subscriber(name)
		if err != nil {
			return queue{}, errors.Join(err, p.Close())
		}
		router.AddConsumerHandler(name, t.topic, subscriber, func(msg *message.Message) error {
			tx, ok := event.TxFromContext(msg.Context())
			if !ok {
				return errNoTransaction
			}
			return t.bookFor(consumer, msg, func(ctx context.Context, effect int) error {
				_, err := tx.ExecContext(ctx, effectSQL, effect)
				return err
			})
		})
	}
	return queue{run: func(ctx context.Context) error { return p.Serve(ctx, router.Run) }, close: p.Close}, nil
}

// sqlService has watermill-sql's publisher and subscriber. It needs no table of handled ids, because an effect commits with the offset.
type sqlService struct{}

func (sqlService) subscriber(db *sql.DB, group string, logger watermill.LoggerAdapter) (*wsql.Subscriber, error) {
	return wsql.NewSubscriber(wsql.BeginnerFromStdSQL(db), wsql.SubscriberConfig{
		ConsumerGroup: group, PollInterval: 10 * time.Millisecond,
		SchemaAdapter: wsql.DefaultPostgreSQLSchema{}, OffsetsAdapter: wsql.DefaultPostgreSQLOffsetsAdapter{},
	}, logger)
}

func (s sqlService) createTables(_ context.Context, t *turn) error {
	subscriber, err := s.subscriber(t.db, "", nil)
	if err != nil {
		return err
	}
	return errors.Join(subscriber.SubscribeInitialize(sqlTopic), subscriber.Close())
}

func (sqlService) publish(tx *sql.Tx, _ string, msg *message.Message) error {
	publisher, err := wsql.NewPublisher(wsql.TxFromStdSQL(tx), wsql.PublisherConfig{SchemaAdapter: wsql.DefaultPostgreSQLSchema{}}, nil)
	if err != nil {
		return err
	}
	return publisher.Publish(sqlTopic, msg)
}

func (s sqlService) open(_ context.Context, t *queueTurn, _ bool) (queue, error) {
	logger := watermill.NewSlogLogger(t.errorLog())
	db, err := t.openDB(driverPGX)
	if err != nil {
		return queue{}, err
	}
	router := message.NewDefaultRouter(logger)
	for consumer := range t.consumers {
		name := fmt.Sprint(t.id, "-", consumer)
		subscriber, err := s.subscriber(db, name, logger)
		if err != nil {
			return queue{}, errors.Join(err, db.Close())
		}
		router.AddConsumerHandler(name, sqlTopic, subscriber, func(msg *message.Message) error {
			tx, ok := wsql.TxFromContext(msg.Context())
			if !ok {
				return errNoTransaction
			}
			return t.bookFor(consumer, msg, func(ctx context.Context, effect int) error {
				_, err := tx.ExecContext(ctx, effectSQL, effect)
				return err
			})
		})
	}
	return queue{run: router.Run, close: db.Close}, nil
}

// bookFor is the handler of one of the turn's consumers. Each pair of event and consumer has its own number in the table of effects.
// Only the first consumer books the events that are not counted.
func (t *queueTurn) bookFor(consumer int, msg *message.Message, insert func(ctx context.Context, effect int) error) error {
	var c change
	if err := json.Unmarshal(msg.Payload, &c); err != nil {
		return err
	}
	effect := c.Event
	if c.Event >= 0 {
		effect = c.Event*t.consumers + consumer
	} else if consumer > 0 {
		return nil
	}
	if err := insert(msg.Context(), effect); err != nil {
		return err
	}
	return t.afterEffect(msg.Context(), c.Event)
}
