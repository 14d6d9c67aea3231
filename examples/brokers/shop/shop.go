// Package shop is the part of the example programs that is the same on every broker.
//
//	shop-nats order     creates the tables and places 1,000 orders
//	shop-nats relay     sends the events, until Ctrl-C
//	shop-nats consume   handles them, until Ctrl-C
//
// The programs read DATABASE_URL and BROKER_URL. ORDERS sets another number of orders.
package shop

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"log"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"syscall"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	_ "github.com/jackc/pgx/v5/stdlib" // the driver "pgx"

	"github.com/millrace-go/millrace/examples/orders"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/router"
)

// Topics lists the consumers of each topic. "archive" never runs: it makes RabbitMQ keep the dead-letter records.
var Topics = map[string][]string{
	"orders":            {orders.ProjectionConsumer},
	"orders.dlq":        {"archive"},
	"notifications":     {orders.NotificationConsumer},
	"notifications.dlq": {"archive"},
}

// Router is a router.Router or a pipeline.Pipeline.
type Router interface {
	Handle(consumer, topic string, handler message.NoPublishHandlerFunc, inner ...message.HandlerMiddleware) error
	HandleWithEvents(consumer, topic, publishTopic string, handler message.HandlerFunc, inner ...message.HandlerMiddleware) error
	Run(ctx context.Context) error
	Close() error
}

// Open returns a router on the broker at url.
type Open[R Router] func(db *sql.DB, url string, topics map[string][]string, config router.Config, logger watermill.LoggerAdapter) (R, error)

// Main runs the command that the program's argument names.
func Main[R Router](open Open[R]) {
	if len(os.Args) != 2 || !slices.Contains([]string{"order", "relay", "consume"}, os.Args[1]) {
		log.Fatal("give one argument: order, relay or consume")
	}
	if err := run(os.Args[1], open); err != nil {
		log.Fatal(err)
	}
}

func run[R Router](command string, open Open[R]) error {
	databaseURL, brokerURL := os.Getenv("DATABASE_URL"), os.Getenv("BROKER_URL")
	if databaseURL == "" || brokerURL == "" {
		return errors.New("set DATABASE_URL and BROKER_URL")
	}
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	db, err := sql.Open("pgx", databaseURL)
	if err != nil {
		return err
	}
	defer db.Close()
	db.SetMaxOpenConns(8)
	db.SetMaxIdleConns(8)
	if err := migrations.Up(ctx, db, migrations.Config{}); err != nil {
		return err
	}
	if command == "order" {
		return order(ctx, db)
	}

	config := router.Config{ConsumeOnly: command == "consume"}
	config.Forwarder.Outbox.Lease = 3 * time.Second // a killed relay is replaced soon
	r, err := open(db, brokerURL, Topics, config, watermill.NewStdLogger(false, false))
	if err != nil {
		return err
	}
	if command == "consume" {
		err = errors.Join(
			r.HandleWithEvents(orders.ProjectionConsumer, "orders", "notifications", handlers.JSONWithEvents(orders.Project)),
			r.Handle(orders.NotificationConsumer, "notifications", handlers.JSON(orders.Notify)),
		)
	}
	if err != nil {
		return errors.Join(err, r.Close())
	}
	return r.Run(ctx)
}

// order needs no broker, because it only writes to the database.
func order(ctx context.Context, db *sql.DB) error {
	count, err := strconv.Atoi(cmp.Or(os.Getenv("ORDERS"), "1000"))
	if err != nil || count < 1 {
		return errors.New("set ORDERS to a positive number, such as 100")
	}
	if err := orders.CreateTables(ctx, db); err != nil {
		return err
	}
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	if err != nil {
		return err
	}
	service := orders.NewService(db, publisher, outbox.Tables{}, "orders")
	for _, operation := range orders.Generate(count, 1) {
		if _, err := service.Apply(ctx, operation); err != nil && !orders.Refused(err) {
			return err
		}
	}
	log.Printf("placed %d orders", count)
	return nil
}
