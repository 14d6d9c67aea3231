// This travel agency runs on Millrace, with cqrs, sqlx and Redis. The folder before has the same service on plain Watermill.
package main

import (
	"context"
	"database/sql"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"github.com/jmoiron/sqlx"
	"github.com/redis/go-redis/v9"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/orm/sqlxtx"
	"github.com/millrace-go/millrace/pipeline"
)

// The saga of a trip has these commands and events, in this order.
type (
	bookFlight    struct{ TripID string }
	flightBooked  struct{ TripID string }
	bookTaxi      struct{ TripID string }
	taxiBooked    struct{ TripID string }
	tripConfirmed struct{ TripID string }
)

// main plans the trips that its arguments name, and handles messages until it is stopped. It needs DATABASE_URL and REDIS_ADDR.
func main() {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	logger, databaseURL := watermill.NewSlogLogger(nil), os.Getenv("DATABASE_URL")
	db := must(sqlx.Open("pgx", databaseURL))
	must(db.ExecContext(ctx, "create table if not exists trip_step (trip_id text, step text)"))
	client := redis.NewClient(&redis.Options{Addr: os.Getenv("REDIS_ADDR")})
	publisher := must(redisstream.NewPublisher(redisstream.PublisherConfig{Client: client}, logger))
	subscriber := func(group string) (message.Subscriber, error) {
		return redisstream.NewSubscriber(redisstream.SubscriberConfig{Client: client, ConsumerGroup: group}, logger)
	}
	transport := &pipeline.Transport{Publisher: publisher, Subscriber: subscriber}
	p := must(pipeline.Open(ctx, databaseURL, pipeline.Config{Transport: transport, Migrate: true}, logger))
	marshaler := handlers.CQRSKeyField(cqrs.JSONMarshaler{GenerateName: cqrs.StructName}, "TripID")
	a := agency{db, eventBus(p.Publisher(), marshaler), commandBus(p.Publisher(), marshaler)}

	router := message.NewDefaultRouter(logger)
	router.AddMiddleware(p.Middleware)
	consumers := handlers.NewCQRS(p, handlers.CQRSConfig{Prefix: "svc-trips."})
	commands := must(consumers.NewCommandProcessor(router, cqrs.CommandProcessorConfig{
		GenerateSubscribeTopic: func(p cqrs.CommandProcessorGenerateSubscribeTopicParams) (string, error) { return p.CommandName, nil },
		Marshaler:              marshaler,
	}))
	check(commands.AddHandlers(cqrs.NewCommandHandler("BookFlight", a.bookFlight), cqrs.NewCommandHandler("BookTaxi", a.bookTaxi)))
	events := must(consumers.NewEventProcessor(router, cqrs.EventProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.EventProcessorGenerateSubscribeTopicParams) (string, error) { return "events", nil },
		AckOnUnknownEvent:      true,
		Marshaler:              marshaler,
	}))
	check(events.AddHandlers(cqrs.NewEventHandler("OrderTaxi", a.orderTaxi), cqrs.NewEventHandler("ConfirmTrip", a.confirmTrip)))

	for _, trip := range os.Args[1:] {
		check(a.commands.Send(ctx, bookFlight{trip}))
	}
	check(p.Serve(ctx, router.Run))
}

type agency struct {
	db       *sqlx.DB
	events   *cqrs.EventBus
	commands *cqrs.CommandBus
}

func (a agency) bookFlight(ctx context.Context, c *bookFlight) error {
	return a.record(ctx, c.TripID, "flight", flightBooked(*c))
}

func (a agency) orderTaxi(ctx context.Context, e *flightBooked) error {
	return a.commands.Send(ctx, bookTaxi(*e))
}

func (a agency) bookTaxi(ctx context.Context, c *bookTaxi) error {
	return a.record(ctx, c.TripID, "taxi", taxiBooked(*c))
}

func (a agency) confirmTrip(ctx context.Context, e *taxiBooked) error {
	return a.record(ctx, e.TripID, "confirmation", tripConfirmed(*e))
}

// record stores a step of a trip together with its event.
func (a agency) record(ctx context.Context, trip, step string, event any) error {
	return inTx(ctx, a.db, func(ctx context.Context, tx *sqlx.Tx) error {
		if _, err := tx.ExecContext(ctx, "insert into trip_step values ($1, $2)", trip, step); err != nil {
			return err
		}
		return a.events.Publish(ctx, event)
	})
}

func inTx(ctx context.Context, db *sqlx.DB, fn func(context.Context, *sqlx.Tx) error) error {
	return sqlxtx.Join(ctx, db, sql.LevelReadCommitted, fn)
}

func commandBus(publisher message.Publisher, marshaler cqrs.CommandEventMarshaler) *cqrs.CommandBus {
	return must(cqrs.NewCommandBusWithConfig(publisher, cqrs.CommandBusConfig{
		GeneratePublishTopic: func(p cqrs.CommandBusGeneratePublishTopicParams) (string, error) { return p.CommandName, nil },
		Marshaler:            marshaler,
	}))
}

func eventBus(publisher message.Publisher, marshaler cqrs.CommandEventMarshaler) *cqrs.EventBus {
	return must(cqrs.NewEventBusWithConfig(publisher, cqrs.EventBusConfig{
		GeneratePublishTopic: func(cqrs.GenerateEventPublishTopicParams) (string, error) { return "events", nil },
		Marshaler:            marshaler,
	}))
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
