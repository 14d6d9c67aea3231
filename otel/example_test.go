package otel_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"
	sdktrace "go.opentelemetry.io/otel/sdk/trace"
	"go.opentelemetry.io/otel/sdk/trace/tracetest"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/otel"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pgxtx"
	"github.com/millrace-go/millrace/pipeline"
)

func check(err error) {
	if err != nil {
		panic(err)
	}
}

// printing returns a provider, and a function that prints the names of its spans.
func printing() (*sdktrace.TracerProvider, func()) {
	recorder := tracetest.NewSpanRecorder()
	return sdktrace.NewTracerProvider(sdktrace.WithSpanProcessor(recorder)), func() {
		for _, span := range recorder.Started() {
			fmt.Println(span.Name())
		}
	}
}

// On your own router, give the Tracer to the outbox, the relay and the middleware. This example needs an empty outbox.
func ExampleNewTracer() {
	db, err := sql.Open("postgres", os.Getenv("DATABASE_URL"))
	check(err)
	defer db.Close()
	var inUse bool
	check(db.QueryRow("select exists (select from millrace.outbox)").Scan(&inUse))
	if inUse {
		panic("this example needs an empty outbox, because its relay sends to memory")
	}
	ctx, logger := context.Background(), watermill.NopLogger{}
	broker := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, logger)
	provider, printSpans := printing()

	tracer := otel.NewTracer(otel.Config{TracerProvider: provider, System: "gochannel"})
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{Tracer: tracer}, logger)
	check(err)
	relay, err := forwarder.NewForwarder(db, broker, forwarder.Config{Tracer: tracer}, logger)
	check(err)
	defer relay.Close()
	router := message.NewDefaultRouter(logger)
	handler := router.AddConsumerHandler("billing", "orders", broker, func(msg *message.Message) error {
		logger.Info("Invoice is written", middleware.LogFields(msg))
		return nil
	})
	handler.AddMiddleware(
		middleware.Drain,
		middleware.Trace{Tracer: tracer}.Middleware,
		middleware.DeadLetter{DB: db, Publisher: publisher}.Middleware,
		middleware.Retry{}.Middleware,
		middleware.Timeout(30*time.Second),
		middleware.Recoverer,
		middleware.Dedup{DB: db, Outbox: publisher}.Middleware,
	)
	go func() { check(router.Run(ctx)) }()
	<-router.Running()
	defer router.Close()

	check(tracer.Transaction(ctx, func(ctx context.Context) error {
		return outbox.JoinTx(ctx, db, func(ctx context.Context, tx *sql.Tx) error {
			return publisher.Publish("orders", event.InTx(ctx, event.New("order.placed", []byte(`{}`)), tx))
		})
	}))
	_, err = relay.RunOnce(ctx, 1)
	check(err)
	printSpans()
	// Output:
	// transaction
	// create orders
	// send orders
	// process orders
	// attempt billing
}

func ExampleTracer_Transaction() {
	db, err := sql.Open("postgres", os.Getenv("DATABASE_URL"))
	check(err)
	defer db.Close()
	ctx, brokers, logger := context.Background(), []string{os.Getenv("KAFKA_BROKER")}, watermill.NopLogger{}
	provider, printSpans := printing()

	tracer := otel.NewTracer(otel.Config{TracerProvider: provider})
	p, err := pipeline.New(db, pipeline.Config{Brokers: brokers, Tracer: tracer}, logger)
	check(err)
	defer p.Close()

	msg := event.New("order.placed", []byte(`{}`))
	err = tracer.Transaction(ctx, func(ctx context.Context) error {
		return outbox.JoinTx(ctx, db, func(ctx context.Context, tx *sql.Tx) error {
			return p.Outbox().Publish("orders", event.InTx(ctx, msg, tx))
		})
	})
	check(err)
	printSpans()
	// Output:
	// transaction
	// create orders
}

func ExampleTracer_Transaction_pgx() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	check(err)
	defer pool.Close()
	provider, printSpans := printing()
	tracer := otel.NewTracer(otel.Config{TracerProvider: provider})
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{Tracer: tracer}, nil)
	check(err)

	msg := event.New("order.placed", []byte(`{}`))
	err = tracer.Transaction(ctx, func(ctx context.Context) error {
		return pgxtx.Join(ctx, pool, func(ctx context.Context, tx pgx.Tx) error {
			return publisher.Publish("orders", pgxtx.InTx(ctx, msg, tx))
		})
	})
	check(err)
	printSpans()
	// Output:
	// transaction
	// create orders
}
