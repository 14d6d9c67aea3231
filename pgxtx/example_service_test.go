package pgxtx_test

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	pgx "github.com/jackc/pgx/v5"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/pgxtx"
	"github.com/millrace-go/millrace/pipeline"
)

// Writer and handler both get a pgx transaction.
// Run it with "millrace dev -- go run .", which sets DATABASE_URL and KAFKA_BROKER.
func Example() {
	type Refund struct{ Order string }
	refunded := handlers.Event[Refund]{Topic: "example.refunds", Type: "order.refunded"}
	credit := pgxtx.Handler(func(ctx context.Context, tx pgx.Tx, r Refund) error {
		fmt.Println("crediting order", r.Order) // write through tx
		return nil
	})

	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()
	p, err := pipeline.Open(ctx, os.Getenv("DATABASE_URL"), pipeline.Config{
		Brokers:   []string{os.Getenv("KAFKA_BROKER")},
		OnApplied: func(string, *message.Message) { stop() }, // this example ends after one event
	}, nil)
	if err != nil {
		panic(err)
	}
	defer p.Close()

	if err := p.Consume("example-credits", handlers.ConsumerConfig{}, refunded.On(credit)); err != nil {
		panic(err)
	}
	err = pgxtx.Join(ctx, p.Pool(), func(ctx context.Context, tx pgx.Tx) error {
		// Change the order through tx.
		return refunded.Publish(ctx, p.Outbox(), Refund{Order: "4711"})
	})
	if err != nil {
		panic(err)
	}
	if err := p.Serve(ctx, nil); err != nil {
		panic(err)
	}
	// Output: crediting order 4711
}
