package pipeline_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	_ "github.com/jackc/pgx/v5/stdlib"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
)

// An event commits with its transaction, passes through Kafka, and is handled once.
// Run it with "millrace dev -- go run .", which sets DATABASE_URL and KAFKA_BROKER.
func Example() {
	type Payment struct{ Order string }
	paid := handlers.Event[Payment]{
		Topic: "example.payments", Type: "order.paid",
		Aggregate: "order", AggregateID: func(p Payment) string { return p.Order },
	}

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

	err = p.Consume("example-billing", handlers.ConsumerConfig{}, paid.On(func(ctx context.Context, tx *sql.Tx, payment Payment) error {
		fmt.Println("billing order", payment.Order) // write the invoice through tx
		return nil
	}))
	if err != nil {
		panic(err)
	}
	err = p.JoinTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
		// Change the order through tx.
		return paid.Publish(ctx, p.Outbox(), Payment{Order: "4711"})
	})
	if err != nil {
		panic(err)
	}
	if err := p.Serve(ctx, nil); err != nil {
		panic(err)
	}
	// Output: billing order 4711
}

// With the broker [pipeline.Postgres], a service needs no Kafka. Run it with "millrace dev -- go run .", which sets DATABASE_URL.
func ExampleOpen_postgresAlone() {
	type Payment struct{ Order string }
	paid := handlers.Event[Payment]{
		Topic: "payments", Type: "order.paid",
		Aggregate: "order", AggregateID: func(p Payment) string { return p.Order },
	}
	check := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()

	// A schema keeps the broker of its first start, so this example has its own. A service can use the default.
	const schema = "example_alone"
	db, err := sql.Open("pgx", os.Getenv("DATABASE_URL"))
	check(err)
	defer db.Close()
	check(migrations.Up(ctx, db, migrations.Config{Schema: schema}))

	p, err := pipeline.Open(ctx, os.Getenv("DATABASE_URL"), pipeline.Config{
		Broker:    pipeline.Postgres,
		Schema:    schema,
		OnApplied: func(string, *message.Message) { stop() }, // this example ends after one event
	}, nil)
	check(err)
	defer p.Close()

	check(p.Consume("billing", handlers.ConsumerConfig{}, paid.On(func(_ context.Context, _ *sql.Tx, payment Payment) error {
		fmt.Println("billing order", payment.Order) // write the invoice through the transaction
		return nil
	})))
	check(p.JoinTx(ctx, func(ctx context.Context, _ *sql.Tx) error {
		return paid.Publish(ctx, p.Outbox(), Payment{Order: "4711"})
	}))
	check(p.Serve(ctx, nil))
	// Output: billing order 4711
}
