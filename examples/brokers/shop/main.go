// Command shop is one service on four brokers.
//
//	shop order     creates the tables and places 1,000 orders, or ORDERS
//	shop relay     sends the events, until Ctrl-C
//	shop consume   handles them, until Ctrl-C
//
// Set DATABASE_URL, and BROKER_URL with nats://, amqp://, redis:// or kafka://. On Kafka, create the topics first.
// The relay serves /readyz and /metrics on port 8081, and the consumer on 8082, unless you set HTTP_ADDRESS.
package main

import (
	"cmp"
	"context"
	"errors"
	"log"
	"net/http"
	"os"
	"os/signal"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/examples/brokers/jetstream"
	"github.com/millrace-go/millrace/examples/brokers/rabbitmq"
	"github.com/millrace-go/millrace/examples/brokers/redis"
	"github.com/millrace-go/millrace/examples/orders"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// topics lists the consumers of each topic. "archive" never runs: it makes RabbitMQ keep the dead-letter records.
var topics = map[string][]string{
	"orders":            {orders.ProjectionConsumer},
	"orders.dlq":        {"archive"},
	"notifications":     {orders.NotificationConsumer},
	"notifications.dlq": {"archive"},
}

func main() {
	if len(os.Args) != 2 || !slices.Contains([]string{"order", "relay", "consume"}, os.Args[1]) {
		log.Fatal("give one argument: order, relay or consume")
	}
	if err := run(os.Args[1]); err != nil {
		log.Fatal(err)
	}
}

func run(command string) error {
	ctx, stop := signal.NotifyContext(context.Background(), os.Interrupt, syscall.SIGTERM)
	defer stop()
	p, err := open(ctx, os.Getenv("BROKER_URL"), command == "relay")
	if err != nil {
		return err
	}
	address := "127.0.0.1:8081"
	switch command {
	case "order":
		return errors.Join(order(ctx, p), p.Close())
	case "consume":
		address = "127.0.0.1:8082"
		err = errors.Join(
			p.HandleWithEvents(orders.ProjectionConsumer, "orders", "notifications", handlers.JSONWithEvents(orders.Project)),
			p.Handle(orders.NotificationConsumer, "notifications", handlers.JSON(orders.Notify)),
		)
	}
	endpoints, endpointsErr := p.Endpoints(nil)
	if err := errors.Join(err, endpointsErr); err != nil {
		return errors.Join(err, p.Close())
	}
	server := &http.Server{Addr: cmp.Or(os.Getenv("HTTP_ADDRESS"), address), Handler: endpoints, ReadHeaderTimeout: 5 * time.Second}
	return p.Serve(ctx, func(ctx context.Context) error {
		context.AfterFunc(ctx, func() { _ = server.Close() }) // a probe may be cut off
		if err := server.ListenAndServe(); !errors.Is(err, http.ErrServerClosed) {
			return err
		}
		return nil
	})
}

func open(ctx context.Context, url string, relay bool) (_ *pipeline.Pipeline, err error) {
	logger := watermill.NewSlogLogger(nil)
	config := pipeline.Config{Migrate: true, ConsumeOnly: !relay}
	config.Upkeep.Interval = 10 * time.Second // reconcile often, to show it
	switch scheme, address, _ := strings.Cut(url, "://"); scheme {
	case "nats", "tls":
		config.Transport, err = jetstream.Connect(url, topics, logger)
	case "amqp", "amqps":
		config.Transport, err = rabbitmq.Connect(url, topics, logger)
	case "redis", "rediss":
		config.Transport, err = redis.Connect(url, logger)
	case "kafka":
		config.Brokers = []string{address}
		config.Subscriber.SessionTimeout = 6 * time.Second // a killed consumer is replaced soon
	default:
		err = errors.New("begin BROKER_URL with nats://, amqp://, redis:// or kafka://")
	}
	if err != nil {
		return nil, err
	}
	return pipeline.Open(ctx, os.Getenv("DATABASE_URL"), config, logger)
}

func order(ctx context.Context, p *pipeline.Pipeline) error {
	count, err := strconv.Atoi(cmp.Or(os.Getenv("ORDERS"), "1000"))
	if err != nil || count < 1 {
		return errors.New("set ORDERS to a positive number, such as 100")
	}
	if err := orders.CreateTables(ctx, p.DB()); err != nil {
		return err
	}
	service := orders.NewService(p.DB(), p.Outbox(), outbox.Tables{}, "orders")
	for _, operation := range orders.Generate(count, 1) {
		if _, err := service.Apply(ctx, operation); err != nil && !orders.Refused(err) {
			return err
		}
	}
	log.Printf("placed %d orders", count)
	return nil
}
