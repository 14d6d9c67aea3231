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
	ended := make(chan error)
	go func() { ended <- p.Run(ctx) }()
	<-p.Running()

	publisher := p.Publisher()
	for _, customer := range []string{"ann", "bob"} {
		// Without a transaction in the message's context, each call commits by itself.
		if err := publisher.Publish("example.reminders", message.NewMessage(watermill.NewUUID(), []byte(customer))); err != nil {
			panic(err)
		}
	}

	if err := p.Close(); err != nil { // it waits until the events are sent
		panic(err)
	}
	fmt.Println("sent:", p.RelayStats().Sent, "error:", <-ended)
	// Output: sent: 2 error: <nil>
}
