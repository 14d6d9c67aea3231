package pipeline_test

import (
	"context"
	"fmt"
	"os"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/pipeline"
)

// The pipeline outlasts your function, so a request that runs during the shutdown can still publish.
// Run it with "millrace dev -- go run .", which sets DATABASE_URL and KAFKA_BROKER.
func ExamplePipeline_Serve() {
	ctx, stop := context.WithCancel(context.Background()) // a service uses signal.NotifyContext
	defer stop()
	p, err := pipeline.Open(ctx, os.Getenv("DATABASE_URL"), pipeline.Config{Brokers: []string{os.Getenv("KAFKA_BROKER")}}, nil)
	if err != nil {
		panic(err)
	}
	go func() {
		<-p.Running()
		stop() // as SIGTERM would
	}()

	// A service with only a router passes router.Run.
	err = p.Serve(ctx, func(ctx context.Context) error {
		<-ctx.Done()
		return p.Publisher().Publish("example.reminders", message.NewMessage(watermill.NewUUID(), []byte("the last request")))
	})
	fmt.Println("sent:", p.RelayStats().Sent, "error:", err)
	// Output: sent: 1 error: <nil>
}
