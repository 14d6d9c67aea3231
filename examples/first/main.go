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

var logger = watermill.NewSlogLogger(nil)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	config := pipeline.Config{Brokers: []string{os.Getenv("KAFKA_BROKER")}, CloseTimeout: 5 * time.Second}
	config.Publisher.Partitioner = kafka.PartitionerSarama // keys stay on the partitions that watermill-kafka gave them
	p := must(pipeline.Open(ctx, os.Getenv("DATABASE_URL"), config, logger))
	must(p.DB().ExecContext(ctx, "create table if not exists orders (id text); create table if not exists invoice (order_id text)"))

	tx := must(p.DB().BeginTx(ctx, nil))
	check(place(ctx, tx, "4711"))
	check(tx.Commit())

	serve(ctx, p, must(message.NewRouter(message.RouterConfig{}, logger)))
}

func place(ctx context.Context, tx *sql.Tx, order string) error { // your rows and the event commit together
	must(tx.ExecContext(ctx, "insert into orders values ($1)", order))
	publisher := must(wsql.NewPublisher(tx, wsql.PublisherConfig{SchemaAdapter: outbox.SchemaAdapter{}}, nil))
	msg := message.NewMessage(watermill.NewUUID(), []byte(order))
	msg.Metadata.Set("partition_key", order) // the events of one key stay in order
	return publisher.Publish("orders", msg)
}

func serve(ctx context.Context, p *pipeline.Pipeline, router *message.Router) {
	router.AddMiddleware(p.Middleware, logFailures) // Millrace's one middleware, then your own
	router.AddConsumerHandler("bill", "orders", must(p.Subscriber("orders.billing")), bill)

	ctx, stop := context.WithCancel(ctx)
	ended := make(chan error, 1)
	go func() { ended <- p.Run(context.WithoutCancel(ctx)); stop() }() // only Close or a failure ends it
	check(errors.Join(router.Run(ctx), p.Close(), <-ended))            // the pipeline closes last
}

func bill(msg *message.Message) error {
	log.Printf("billing order %s", msg.Payload)
	tx, _ := event.TxFromContext(msg.Context()) // write through it: it commits once for each event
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

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
