package pgbroker_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/outbox/pgbroker"
	"github.com/millrace-go/millrace/router"
)

// This puts a relay and a consumer on your own Watermill router.
func Example() {
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	db, err := sql.Open("postgres", os.Getenv("DATABASE_URL"))
	check(err)
	defer db.Close()
	own, err := message.NewRouter(message.RouterConfig{}, nil)
	check(err)

	broker, err := pgbroker.New(db, pgbroker.Config{DirectURL: os.Getenv("DATABASE_URL")}, nil)
	check(err)
	relay, err := forwarder.NewForwarder(db, broker.Publisher(), forwarder.Config{Router: own}, nil)
	check(err)
	defer relay.Close()
	mounted, err := router.Mount(own, db, router.Config{
		SubscriberConstructor: func(consumer, _ string) (message.Subscriber, error) {
			return broker.NewSubscriber(pgbroker.SubscriberConfig{Consumer: consumer})
		},
	}, nil)
	check(err)
	defer mounted.Close()

	joined := handlers.Event[string]{Topic: "members", Type: "member.joined"}
	check(mounted.Consume("welcome", handlers.ConsumerConfig{}, joined.On(func(_ context.Context, _ *sql.Tx, name string) error {
		fmt.Println("Welcome,", name)
		stop()
		return nil
	})))
	check(outbox.JoinTx(ctx, db, func(ctx context.Context, _ *sql.Tx) error { return joined.Publish(ctx, mounted.Outbox(), "Ann") }))
	check(own.Run(ctx))
	// Output: Welcome, Ann
}

func check(err error) {
	if err != nil {
		panic(err)
	}
}
