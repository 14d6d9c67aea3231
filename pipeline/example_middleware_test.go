package pipeline_test

import (
	"context"
	"database/sql"
	"fmt"
	"os"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/pipeline"
)

// A handler on your own Watermill router writes through the event's transaction.
// Run it with "millrace dev -- go run .", which sets DATABASE_URL and KAFKA_BROKER.
func ExamplePipeline_Middleware() {
	check := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()
	p, err := pipeline.Open(ctx, os.Getenv("DATABASE_URL"), pipeline.Config{
		Brokers:      []string{os.Getenv("KAFKA_BROKER")},
		CloseTimeout: 5 * time.Second,
		OnApplied:    func(string, *message.Message) { stop() }, // this example ends after one event
	}, nil)
	check(err)
	_, err = p.DB().ExecContext(ctx, "create table if not exists shipment (order_id text)")
	check(err)

	router := message.NewDefaultRouter(nil)
	router.AddMiddleware(p.Middleware)
	shipping, err := p.Subscriber("example-shipping")
	check(err)
	router.AddConsumerHandler("ship", "example.orders", shipping, func(msg *message.Message) error {
		fmt.Println("shipping order", string(msg.Payload))
		tx, _ := event.TxFromContext(msg.Context()) // it commits once for each event
		_, err := tx.ExecContext(msg.Context(), "insert into shipment values ($1)", string(msg.Payload))
		return err
	})

	check(p.JoinTx(ctx, func(ctx context.Context, _ *sql.Tx) error {
		return p.Publisher().Publish("example.orders", message.NewMessageWithContext(ctx, watermill.NewUUID(), []byte("4711")))
	}))

	check(p.Serve(ctx, router.Run))
	// Output: shipping order 4711
}
