package pgxtx_test

import (
	"context"
	"fmt"
	"os"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pgxtx"
)

type OrderPaid struct{ Order string }

func ExampleNextVersion() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	defer pool.Close()
	publisher, _ := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	payload := []byte("{}")

	err = pgxtx.Join(ctx, pool, func(ctx context.Context, tx pgx.Tx) error {
		version, err := pgxtx.NextVersion(ctx, tx, "order", "4711")
		if err != nil {
			return err
		}
		msg := event.New("order.paid", payload, event.Aggregate("order", "4711", version))
		return publisher.Publish("orders", pgxtx.InTx(ctx, msg, tx))
	})
	fmt.Println(column(pool, "select aggregate_version from millrace.outbox where event_type = 'order.paid'"), err)
	// Output: [1] <nil>
}

func ExampleNewPublisher() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	defer pool.Close()

	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		publisher, err := pgxtx.NewPublisher(tx, outbox.PublisherConfig{}, nil)
		if err != nil {
			return err
		}
		return publisher.Publish("orders", message.NewMessage("paid-4711", []byte("{}")))
	})
	fmt.Println(column(pool, "select event_id from millrace.outbox order by position desc limit 1"), err)
	// Output: [paid-4711] <nil>
}

func ExampleContextWithTx() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	defer pool.Close()
	publisher, _ := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)

	bus, err := cqrs.NewEventBusWithConfig(publisher, cqrs.EventBusConfig{
		GeneratePublishTopic: func(cqrs.GenerateEventPublishTopicParams) (string, error) { return "orders", nil },
		Marshaler:            cqrs.JSONMarshaler{},
	})
	if err != nil {
		panic(err)
	}
	err = pgx.BeginFunc(ctx, pool, func(tx pgx.Tx) error {
		return bus.Publish(pgxtx.ContextWithTx(ctx, tx), OrderPaid{Order: "4711"})
	})
	fmt.Println(column(pool, "select convert_from(payload, 'UTF8') from millrace.outbox order by position desc limit 1"), err)
	// Output: [{"Order":"4711"}] <nil>
}

func ExampleUpdateVersioned() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	defer pool.Close()
	if _, err := pool.Exec(ctx, "create table orders as select '4711' as id, 1 as version"); err != nil {
		panic(err)
	}

	for range 2 {
		fmt.Println(pgxtx.Join(ctx, pool, func(ctx context.Context, tx pgx.Tx) error {
			return pgxtx.UpdateVersioned(ctx, tx, "update orders set version = version + 1 where id = $1 and version = $2", "4711", 1)
		}))
	}
	// Output:
	// <nil>
	// outbox: versioned update: version conflict
}

func ExampleHandler() {
	ctx := context.Background()
	pool, err := pgxpool.New(ctx, os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	defer pool.Close()
	if _, err := pool.Exec(ctx, "create table invoice (id text)"); err != nil {
		panic(err)
	}

	db := pgxtx.OpenDB(pool)
	defer db.Close()
	bill := handlers.JSON(pgxtx.Handler(func(ctx context.Context, tx pgx.Tx, e OrderPaid) error {
		_, err := tx.Exec(ctx, "insert into invoice (id) values ($1)", e.Order)
		return err
	}))

	once := middleware.Dedup{DB: db, Consumer: "billing"}.Middleware(func(msg *message.Message) ([]*message.Message, error) { return nil, bill(msg) })
	msg := event.New("order.paid", []byte(`{"Order": "4711"}`))
	msg.SetContext(event.ContextWithDelivery(ctx, event.Delivery{Topic: "orders"}))
	for range 2 {
		_, err := once(msg)
		fmt.Println(column(pool, "select id from invoice"), err)
	}
	// Output:
	// [4711] <nil>
	// [4711] <nil>
}

// column returns the only column of a query's rows.
func column(pool *pgxpool.Pool, query string) []string {
	rows, _ := pool.Query(context.Background(), query) // CollectRows returns the error
	values, err := pgx.CollectRows(rows, pgx.RowTo[string])
	if err != nil {
		panic(err)
	}
	return values
}
