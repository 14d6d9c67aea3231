// Package shop publishes a message in the transaction of each order, with pgx. See package move.
package shop

import (
	"context"
	"errors"

	"github.com/ThreeDotsLabs/watermill"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	relay "github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/outbox/sqlv4"
	"github.com/millrace-go/millrace/pgxtx"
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
	rows, err := wsql.NewPublisher(wsql.TxFromPgx(tx), wsql.PublisherConfig{SchemaAdapter: sqlv4.SchemaAdapter{}}, nil)
	if err != nil {
		return err
	}
	publisher := forwarder.NewPublisher(rows, forwarder.PublisherConfig{})
	if err := publisher.Publish(topic, message.NewMessage(watermill.NewUUID(), []byte(order))); err != nil {
		return err
	}
	_, err = tx.Exec(ctx, "insert into orders (id) values ($1)", order)
	return err
}
