// Command first is the README's program: a Watermill service with its own router. It writes one event and handles it, and runs
// until you press Ctrl-C.
package main

import (
	"context"
	"database/sql"
	"errors"
	"log"
	"os"
	"os/signal"
	"syscall"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

const tables = "create table if not exists orders (id text); create table if not exists invoice (order_id text)"

var logger = watermill.NewSlogLogger(nil)

func main() {
	if err := run(); err != nil {
		log.Fatal(err)
	}
}

func run() error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	config := pipeline.Config{Brokers: []string{os.Getenv("KAFKA_BROKER")}, CloseTimeout: 5 * time.Second}
	config.Publisher.Partitioner = kafka.PartitionerSarama // keys stay on the partitions that watermill-kafka gave them
	p, err := pipeline.Open(ctx, os.Getenv("DATABASE_URL"), config, logger)
	if err != nil {
		return err
	}
	if _, err := p.DB().ExecContext(ctx, tables); err != nil {
		return errors.Join(err, p.Close())
	}
	// JoinTx begins a transaction, and commits it if place returns nil. A transaction from your own BeginTx works too.
	if err := p.JoinTx(ctx, func(ctx context.Context, tx *sql.Tx) error { return place(ctx, tx, "4711") }); err != nil {
		return errors.Join(err, p.Close())
	}
	return serve(ctx, p, message.NewDefaultRouter(logger))
}

// place stores an order and its event. Both commit with tx, or neither does.
func place(ctx context.Context, tx *sql.Tx, order string) error {
	if _, err := tx.ExecContext(ctx, "insert into orders values ($1)", order); err != nil {
		return err
	}
	publisher, err := wsql.NewPublisher(tx, wsql.PublisherConfig{SchemaAdapter: outbox.SchemaAdapter{}}, nil)
	if err != nil {
		return err
	}
	msg := message.NewMessage(watermill.NewUUID(), []byte(order))
	msg.Metadata.Set("partition_key", order) // the events of one key stay in order
	return publisher.Publish("orders", msg)
}

// serve runs your router and the pipeline until ctx ends.
func serve(ctx context.Context, p *pipeline.Pipeline, router *message.Router) error {
	subscriber, err := p.Subscriber("orders.billing")
	if err != nil {
		return errors.Join(err, p.Close())
	}
	router.AddMiddleware(p.Middleware, logFailures) // Millrace's one middleware, then your own
	router.AddConsumerHandler("bill", "orders", subscriber, bill)
	return p.Serve(ctx, router.Run)
}

// bill writes through the transaction of p.Middleware, which commits once for each event.
func bill(msg *message.Message) error {
	tx, ok := event.TxFromContext(msg.Context())
	if !ok {
		return event.ErrNoTx
	}
	log.Printf("billing order %s", msg.Payload)
	_, err := tx.ExecContext(msg.Context(), "insert into invoice values ($1)", string(msg.Payload))
	return err
}

func logFailures(next message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		produced, err := next(msg)
		if err != nil {
			logger.Error("An attempt has failed", err, middleware.LogFields(msg))
		}
		return produced, err
	}
}
