package forwarder_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/outbox"
)

// printer takes the place of kafka.Publisher. Any message.Publisher works.
type printer struct{}

func (printer) Publish(topic string, msgs ...*message.Message) error {
	for _, msg := range msgs {
		fmt.Println(topic, msg.Metadata[event.TypeKey])
	}
	return nil
}

func (printer) Close() error { return nil }

func ExampleNewForwarder() {
	ctx := context.Background()
	db, err := sql.Open("postgres", os.Getenv("DATABASE_URL"))
	if err != nil {
		panic(err)
	}
	defer db.Close()

	err = outbox.JoinTx(ctx, db, func(_ context.Context, tx *sql.Tx) error {
		publisher, err := outbox.NewPublisher(tx, outbox.PublisherConfig{}, nil)
		if err != nil {
			return err
		}
		return publisher.Publish("orders", event.New("order.paid", []byte(`{}`)))
	})
	if err != nil {
		panic(err)
	}

	relay, err := forwarder.NewForwarder(db, printer{}, forwarder.Config{}, nil)
	if err != nil {
		panic(err)
	}
	defer relay.Close()
	fmt.Println(relay.RunOnce(ctx, 100)) // A service calls Run instead.
	// Output:
	// orders order.paid
	// 1 <nil>
}
