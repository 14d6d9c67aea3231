package pgxtx_test

import (
	"context"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pgxtx"
)

type OrderPaid struct{ Order string }

func ExampleRun() {
	var example testkit.Example
	defer example.Done()
	s := newShop(&example)
	ctx, pool, publisher, payload := context.Background(), s.pool, s.publisher, []byte("{}")

	err := pgxtx.Run(ctx, pool, func(ctx context.Context, tx pgx.Tx) error {
		version, err := pgxtx.NextVersion(ctx, tx, "order", "4711")
		if err != nil {
			return err
		}
		msg := event.New("order.paid", payload, event.Aggregate("order", "4711", version))
		return publisher.Publish("orders", pgxtx.InTx(ctx, msg, tx))
	})
	fmt.Println(s.column("select aggregate_version from millrace.outbox"), err)
	// Output: [1] <nil>
}

func ExampleNewPublisher() {
	var example testkit.Example
	defer example.Done()
	s := newShop(&example)

	err := pgx.BeginFunc(context.Background(), s.pool, func(tx pgx.Tx) error {
		publisher, err := pgxtx.NewPublisher(tx, outbox.PublisherConfig{}, nil)
		if err != nil {
			return err
		}
		return publisher.Publish("orders", message.NewMessage("paid-4711", []byte("{}")))
	})
	fmt.Println(s.events(), err)
	// Output: [paid-4711] <nil>
}

func ExampleContextWithTx() {
	var example testkit.Example
	defer example.Done()
	s, ctx := newShop(&example), context.Background()

	bus, err := cqrs.NewEventBusWithConfig(s.publisher, cqrs.EventBusConfig{
		GeneratePublishTopic: func(cqrs.GenerateEventPublishTopicParams) (string, error) { return "orders", nil },
		Marshaler:            cqrs.JSONMarshaler{},
	})
	if err != nil {
		panic(err)
	}
	err = pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
		return bus.Publish(pgxtx.ContextWithTx(ctx, tx), OrderPaid{Order: "4711"})
	})
	fmt.Println(len(s.events()), err)
	// Output: 1 <nil>
}

func ExampleUpdateVersioned() {
	var example testkit.Example
	defer example.Done()
	s := newShop(&example)
	s.column("create table orders as select '4711' as id, 1 as version")

	for range 2 {
		fmt.Println(pgxtx.Run(context.Background(), s.pool, func(ctx context.Context, tx pgx.Tx) error {
			return pgxtx.UpdateVersioned(ctx, tx, "update orders set version = version + 1 where id = $1 and version = $2", "4711", 1)
		}))
	}
	// Output:
	// <nil>
	// outbox: versioned update: version conflict
}

func ExampleHandler() {
	var example testkit.Example
	defer example.Done()
	s := newShop(&example)
	pool := s.pool

	db := pgxtx.OpenDB(pool)
	defer db.Close()
	bill := handlers.JSON(pgxtx.Handler(func(ctx context.Context, tx pgx.Tx, e OrderPaid) error {
		_, err := tx.Exec(ctx, "insert into entry (id) values ($1)", e.Order)
		return err
	}))

	once := middleware.Dedup{DB: db, Consumer: "billing"}.Middleware(func(msg *message.Message) ([]*message.Message, error) { return nil, bill(msg) })
	msg := event.New("order.paid", []byte(`{"Order": "4711"}`))
	msg.SetContext(event.ContextWithDelivery(context.Background(), event.Delivery{Topic: "orders"}))
	for range 2 {
		_, err := once(msg)
		fmt.Println(s.entries(), err)
	}
	// Output:
	// [4711] <nil>
	// [4711] <nil>
}
