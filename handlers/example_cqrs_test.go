package handlers_test

import (
	"context"
	"fmt"
	"os"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/pipeline"
)

// The handler's consumer is "svc-tickets.BookSeat". The handler runs in a transaction that commits once for each command.
func ExampleCQRS() {
	must := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	ctx, stop := context.WithCancel(context.Background())
	defer stop()
	config := pipeline.Config{Broker: pipeline.Postgres, Schema: "example_cqrs", Migrate: true}
	p, err := pipeline.Open(ctx, os.Getenv("DATABASE_URL"), config, watermill.NopLogger{})
	must(err)
	router := message.NewDefaultRouter(watermill.NopLogger{})
	router.AddMiddleware(p.Middleware)

	type BookSeat struct{ Trip string }
	consumers := handlers.NewCQRS(p, handlers.CQRSConfig{Prefix: "svc-tickets."})
	processor, err := consumers.NewCommandProcessor(router, cqrs.CommandProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.CommandProcessorGenerateSubscribeTopicParams) (string, error) { return "commands", nil },
		Marshaler:              cqrs.JSONMarshaler{},
	})
	must(err)
	must(processor.AddHandlers(cqrs.NewCommandHandler("BookSeat", func(_ context.Context, c *BookSeat) error {
		fmt.Println("booking a seat to", c.Trip)
		stop()
		return nil
	})))

	bus, err := cqrs.NewCommandBusWithConfig(p.Publisher(), cqrs.CommandBusConfig{
		GeneratePublishTopic: func(cqrs.CommandBusGeneratePublishTopicParams) (string, error) { return "commands", nil },
		Marshaler:            handlers.CQRSKeyField(cqrs.JSONMarshaler{}, "Trip"),
	})
	must(err)
	must(bus.Send(ctx, BookSeat{Trip: "Oslo"}))
	must(p.Serve(ctx, router.Run))
	// Output: booking a seat to Oslo
}

func ExampleCQRSKey() {
	type SeatBooked struct{ Trip string }
	marshaler := handlers.CQRSKey(cqrs.JSONMarshaler{}, func(e SeatBooked) string { return e.Trip }) // give it to the bus
	msg, err := marshaler.Marshal(&SeatBooked{Trip: "Oslo"})
	fmt.Println(msg.Metadata.Get("partition_key"), err)
	// Output: Oslo <nil>
}

func ExampleCQRSKeyField() {
	type TicketPrinted struct {
		Ticket int `json:"ticket_id"`
	}
	marshaler := handlers.CQRSKeyField(cqrs.JSONMarshaler{}, "booking_id", "ticket_id") // give it to the bus
	msg, err := marshaler.Marshal(TicketPrinted{Ticket: 4711})
	fmt.Println(msg.Metadata.Get("partition_key"), err)
	// Output: 4711 <nil>
}
