// Command first is the README's program: a Watermill service with its own router. It writes one event and handles it, and runs
// until you press Ctrl-C.
package main

import (
	"context"
	"database/sql"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

const tables = "create table if not exists orders (id text); create table if not exists invoice (order_id text)"

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	config := pipeline.Config{Brokers: []string{os.Getenv("KAFKA_BROKER")}, Migrate: true}
	p, err := pipeline.Open(ctx, os.Getenv("DATABASE_URL"), config, nil)
	check(err)
	_, err = p.DB().ExecContext(ctx, tables)
	check(err)
	check(place(ctx, p, "4711"))

	subscriber, err := p.Subscriber("orders.billing") // the name of the consumer and its Kafka group
	check(err)
	router := message.NewDefaultRouter(watermill.NewSlogLogger(nil))
	router.AddMiddleware(p.Middleware) // gives each handler a transaction, and retries failures for a day
	router.AddConsumerHandler("bill", "orders", subscriber, bill)
	check(p.Serve(ctx, router.Run)) // runs your router and the pipeline until ctx ends
}

// place stores an order and its event in the transaction that JoinTx begins. Both commit, or neither does.
func place(ctx context.Context, p *pipeline.Pipeline, order string) error {
	return p.JoinTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, "insert into orders values ($1)", order); err != nil {
			return err
		}
		msg := message.NewMessageWithContext(ctx, watermill.NewUUID(), []byte(order))
		msg.Metadata.Set("partition_key", order) // the events of one key stay in order
		return outbox.WithTx(p.Publisher(), tx).Publish("orders", msg)
	})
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

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
