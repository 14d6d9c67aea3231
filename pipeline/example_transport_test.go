package pipeline_test

import (
	"context"
	"fmt"
	"os"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"

	"github.com/millrace-go/millrace/pipeline"
)

// GoChannel stands for your broker. It keeps messages only in memory, so do not use it in a service.
func ExampleTransport() {
	broker := gochannel.NewGoChannel(gochannel.Config{Persistent: true}, nil)
	config := pipeline.Config{Schema: "example_transport", Migrate: true, Transport: &pipeline.Transport{
		Publisher: broker,
		// On a real broker, return a subscriber whose group or queue has the consumer's name.
		Subscriber: func(string) (message.Subscriber, error) { return broker, nil },
	}}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	p, err := pipeline.Open(ctx, os.Getenv("DATABASE_URL"), config, watermill.NopLogger{})
	if err != nil {
		panic(err)
	}
	err = p.Handle("greeter", "greetings", func(msg *message.Message) error {
		fmt.Println(string(msg.Payload))
		stop()
		return nil
	})
	if err != nil {
		panic(err)
	}
	if err := p.Publisher().Publish("greetings", message.NewMessage(watermill.NewUUID(), []byte("hello"))); err != nil {
		panic(err)
	}
	fmt.Println("error:", p.Serve(ctx, nil))
	// Output:
	// hello
	// error: <nil>
}
