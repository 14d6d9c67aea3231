package pipeline_test

import (
	"context"
	"fmt"
	"os"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/pipeline"
)

// A handler on your own Watermill router gets only the types that it names.
// Run it with "millrace dev -- go run .", which sets DATABASE_URL and KAFKA_BROKER.
func ExamplePipeline_SubscriberWith_types() {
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
		OnApplied: func(_ string, msg *message.Message) {
			if msg.Metadata[event.TypeKey] == "order.paid" { // this example ends after that event
				stop()
			}
		},
	}, nil)
	check(err)

	router := message.NewDefaultRouter(nil)
	router.AddMiddleware(p.Middleware)
	receipts, err := p.SubscriberWith("receipts", handlers.ConsumerConfig{Types: []string{"order.paid"}})
	check(err)
	router.AddConsumerHandler("receipt", "example.receipts", receipts, func(msg *message.Message) error {
		fmt.Println("got", msg.Metadata[event.TypeKey])
		return nil
	})

	key := event.PartitionKey("4711")
	check(p.Publisher().Publish("example.receipts", event.New("order.viewed", nil, key), event.New("order.paid", nil, key)))

	check(p.Serve(ctx, router.Run))
	// Output: got order.paid
}
