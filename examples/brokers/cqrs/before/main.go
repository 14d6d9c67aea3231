// This travel agency runs on plain Watermill, with a forwarder, cqrs, sqlx and Redis. The folder after has the same service on Millrace.
package main

import (
	"context"
	"database/sql"
	"errors"
	"log"
	"os"
	"os/signal"
	"syscall"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-redisstream/pkg/redisstream"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/message/router/middleware"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"
	"github.com/jmoiron/sqlx"
	"github.com/redis/go-redis/v9"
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
	marshaler := cqrs.JSONMarshaler{GenerateName: cqrs.StructName}
	a := agency{db, marshaler, commandBus(publisher, marshaler)}

	router := message.NewDefaultRouter(logger)
	router.AddMiddleware(middleware.Retry{MaxRetries: 3}.Middleware)
	table := must(wsql.NewSubscriber(db, wsql.SubscriberConfig{
		SchemaAdapter: wsql.DefaultPostgreSQLSchema{}, OffsetsAdapter: wsql.DefaultPostgreSQLOffsetsAdapter{},
	}, logger))
	check(table.SubscribeInitialize("events_to_forward"))
	must(forwarder.NewForwarder(table, publisher, logger, forwarder.Config{ForwarderTopic: "events_to_forward", Router: router}))
	commands := must(cqrs.NewCommandProcessorWithConfig(router, cqrs.CommandProcessorConfig{
		GenerateSubscribeTopic: func(p cqrs.CommandProcessorGenerateSubscribeTopicParams) (string, error) { return p.CommandName, nil },
		Marshaler:              marshaler,
		SubscriberConstructor: func(p cqrs.CommandProcessorSubscriberConstructorParams) (message.Subscriber, error) {
			return subscriber("svc-trips." + p.HandlerName)
		},
	}))
	check(commands.AddHandlers(cqrs.NewCommandHandler("BookFlight", a.bookFlight), cqrs.NewCommandHandler("BookTaxi", a.bookTaxi)))
	events := must(cqrs.NewEventProcessorWithConfig(router, cqrs.EventProcessorConfig{
		GenerateSubscribeTopic: func(cqrs.EventProcessorGenerateSubscribeTopicParams) (string, error) { return "events", nil },
		AckOnUnknownEvent:      true,
		Marshaler:              marshaler,
		SubscriberConstructor: func(p cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) {
			return subscriber("svc-trips." + p.HandlerName)
		},
	}))
	check(events.AddHandlers(cqrs.NewEventHandler("OrderTaxi", a.orderTaxi), cqrs.NewEventHandler("ConfirmTrip", a.confirmTrip)))

	for _, trip := range os.Args[1:] {
		check(a.commands.Send(ctx, bookFlight{trip}))
	}
	check(router.Run(ctx))
}

type agency struct {
	db        *sqlx.DB
	marshaler cqrs.CommandEventMarshaler
	commands  *cqrs.CommandBus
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
		rows, err := wsql.NewPublisher(tx, wsql.PublisherConfig{SchemaAdapter: wsql.DefaultPostgreSQLSchema{}}, nil)
		if err != nil {
			return err
		}
		return eventBus(forwarder.NewPublisher(rows, forwarder.PublisherConfig{ForwarderTopic: "events_to_forward"}), a.marshaler).Publish(ctx, event)
	})
}

func inTx(ctx context.Context, db *sqlx.DB, fn func(context.Context, *sqlx.Tx) error) error {
	tx, err := db.BeginTxx(ctx, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		return err
	}
	if err := fn(ctx, tx); err != nil {
		return errors.Join(err, tx.Rollback())
	}
	return tx.Commit()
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
