// Package shop sends an event and a command through cqrs buses in the transaction of each order, with pgx. See package move.
package shop

import (
	"context"
	"errors"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	relay "github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pgxtx"
)

type (
	orderPlaced struct{ Order string }
	shipOrder   struct{ Order string }
)

// Run places the orders, and forwards their messages to the topic until ctx ends.
func Run(ctx context.Context, databaseURL string, brokers []string, topic string, orders []string, logger watermill.LoggerAdapter) (err error) {
	pool, err := pgxpool.New(ctx, databaseURL)
	if err != nil {
		return err
	}
	defer pool.Close()
	db := pgxtx.OpenDB(pool)
	defer db.Close()
	producer, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: kafka.Connection{Brokers: brokers}}, logger)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, producer.Close()) }()
	forwarding, err := relay.NewForwarder(db, producer, relay.Config{}, logger)
	if err != nil {
		return err
	}
	for _, order := range orders {
		if err := pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error { return place(ctx, tx, topic, order) }); err != nil {
			logger.Error("Order refused", err, watermill.LogFields{"order": order})
		}
	}
	return forwarding.Run(ctx)
}

func place(ctx context.Context, tx pgx.Tx, topic, order string) error {
	rows, err := pgxtx.NewPublisher(tx, outbox.PublisherConfig{}, nil)
	if err != nil {
		return err
	}
	publisher := forwarder.NewPublisher(rows, forwarder.PublisherConfig{})
	events, err := cqrs.NewEventBusWithConfig(publisher, cqrs.EventBusConfig{
		GeneratePublishTopic: func(cqrs.GenerateEventPublishTopicParams) (string, error) { return topic, nil },
		Marshaler:            cqrs.JSONMarshaler{},
	})
	if err != nil {
		return err
	}
	commands, err := cqrs.NewCommandBusWithConfig(publisher, cqrs.CommandBusConfig{
		GeneratePublishTopic: func(cqrs.CommandBusGeneratePublishTopicParams) (string, error) { return topic, nil },
		Marshaler:            cqrs.JSONMarshaler{},
	})
	if err != nil {
		return err
	}
	if err := events.Publish(ctx, orderPlaced{order}); err != nil {
		return err
	}
	if err := commands.Send(ctx, shipOrder{order}); err != nil {
		return err
	}
	_, err = tx.Exec(ctx, "insert into orders (id) values ($1)", order)
	return err
}
