// Package shop publishes a message in the transaction of each order, with lib/pq. See package move.
package shop

import (
	"context"
	"database/sql"
	"errors"

	"github.com/ThreeDotsLabs/watermill"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	_ "github.com/lib/pq" // the driver "postgres"

	relay "github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/outbox"
)

// Run places the orders, and forwards their messages to the topic until ctx ends.
func Run(ctx context.Context, databaseURL string, brokers []string, topic string, orders []string, logger watermill.LoggerAdapter) (err error) {
	db, err := sql.Open("postgres", databaseURL)
	if err != nil {
		return err
	}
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
		if err := inTx(ctx, db, func(tx *sql.Tx) error { return place(ctx, tx, topic, order) }); err != nil {
			logger.Error("Order refused", err, watermill.LogFields{"order": order})
		}
	}
	return forwarding.Run(ctx)
}

func inTx(ctx context.Context, db *sql.DB, fn func(*sql.Tx) error) error {
	tx, err := db.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	if err := fn(tx); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	return tx.Commit()
}

func place(ctx context.Context, tx *sql.Tx, topic, order string) error {
	rows, err := wsql.NewPublisher(tx, wsql.PublisherConfig{SchemaAdapter: outbox.SchemaAdapter{}}, nil)
	if err != nil {
		return err
	}
	publisher := forwarder.NewPublisher(rows, forwarder.PublisherConfig{})
	if err := publisher.Publish(topic, message.NewMessage(watermill.NewUUID(), []byte(order))); err != nil {
		return err
	}
	_, err = tx.ExecContext(ctx, "insert into orders (id) values ($1)", order)
	return err
}
