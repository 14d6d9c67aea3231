package pipeline_test

import (
	"context"
	"fmt"
	"os"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/pipeline"
)

// A job publishes plain Watermill messages and ends. Run it with "millrace dev -- go run .", which sets DATABASE_URL and KAFKA_BROKER.
func ExamplePipeline_Publisher() {
	ctx := context.Background()
	p, err := pipeline.Open(ctx, os.Getenv("DATABASE_URL"), pipeline.Config{Brokers: []string{os.Getenv("KAFKA_BROKER")}}, nil)
	if err != nil {
		panic(err)
	}
	err = p.Serve(ctx, func(ctx context.Context) error {
		for _, customer := range []string{"ann", "bob"} {
			// Without a transaction in the message's context, each call commits by itself.
			if err := p.Publisher().Publish("example.reminders", message.NewMessage(watermill.NewUUID(), []byte(customer))); err != nil {
				return err
			}
		}
		return p.Flush(ctx) // it waits until the events are sent
	})
	fmt.Println("sent:", p.RelayStats().Sent, "error:", err)
	// Output: sent: 2 error: <nil>
}
