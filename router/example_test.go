package router_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/router"
)

// Watermill's GoChannel stands in for the broker. It loses its messages with the process, so use it only in tests.
func Example() {
	db, err := sql.Open("postgres", os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	defer db.Close()
	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)

	r, _ := router.New(db, router.Config{
		Publisher:             broker,
		SubscriberConstructor: func(_, _ string) (message.Subscriber, error) { return broker, nil },
	}, nil)
	type Payment struct{ Order string }
	orderPaid := handlers.Event[Payment]{Topic: "orders", Type: "order.paid"}
	paid := make(chan string)
	_ = r.Consume("billing", handlers.ConsumerConfig{}, orderPaid.On(func(_ context.Context, _ *sql.Tx, p Payment) error {
		paid <- p.Order
		return nil
	}))
	_ = outbox.JoinTx(context.Background(), db, func(ctx context.Context, _ *sql.Tx) error {
		return orderPaid.Publish(ctx, r.Outbox(), Payment{Order: "4711"})
	})

	ended := make(chan error)
	go func() { ended <- r.Run(context.Background()) }()
	fmt.Println("paid:", <-paid)
	_ = r.Close()
	fmt.Println(<-ended)
	// Output:
	// paid: 4711
	// <nil>
}
