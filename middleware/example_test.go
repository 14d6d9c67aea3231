package middleware_test

import (
	"context"
	"crypto/rand"
	"database/sql"
	"errors"
	"fmt"
	"net/url"
	"os"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	_ "github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// A pipeline adds the middleware itself, and you only choose the settings. This handler fails its two attempts, so the event is
// parked. It takes effect in the next round.
// Run it with "millrace dev -- go run .", which sets DATABASE_URL and KAFKA_BROKER.
func Example() {
	type Invoice struct{ Number int }
	invoiced := handlers.Event[Invoice]{Topic: "example.invoices", Type: "invoice.written"}
	settings := handlers.ConsumerConfig{
		Retry: &middleware.Retry{MaxRetries: 1},
		Park:  &middleware.Park{For: time.Hour},
	}

	ctx, stop := context.WithTimeout(context.Background(), time.Minute)
	defer stop()
	p, err := pipeline.Open(ctx, os.Getenv("DATABASE_URL"), pipeline.Config{
		Brokers:   []string{os.Getenv("KAFKA_BROKER")},
		OnApplied: func(string, *message.Message) { stop() }, // this example ends after one event
	}, nil)
	if err != nil {
		panic(err)
	}
	defer p.Close()

	attempts := 0
	err = p.Consume("example-mails", settings, invoiced.On(func(_ context.Context, _ *sql.Tx, i Invoice) error {
		if attempts++; attempts <= 2 {
			return errors.New("the mail server is busy")
		}
		fmt.Println("invoice", i.Number, "is sent in attempt", attempts)
		return nil
	}))
	if err != nil {
		panic(err)
	}
	err = p.JoinTx(ctx, func(ctx context.Context, _ *sql.Tx) error {
		return invoiced.Publish(ctx, p.Outbox(), Invoice{Number: 17})
	})
	if err != nil {
		panic(err)
	}
	if err := p.Serve(ctx, nil); err != nil {
		panic(err)
	}
	// Output: invoice 17 is sent in attempt 3
}

// An existing router takes one line. Handlers then write through the transaction in their message's context.
func ExampleDedup() {
	db, drop := exampleDatabase("create table payment (order_id text)")
	defer drop()
	pubsub := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	router, _ := message.NewRouter(message.RouterConfig{}, nil)
	router.AddConsumerHandler("order-projection", "orders", pubsub, func(msg *message.Message) error {
		tx, _ := event.TxFromContext(msg.Context())
		_, err := tx.ExecContext(msg.Context(), "insert into payment values ('4711')")
		return err
	})

	router.AddMiddleware(middleware.Dedup{DB: db}.Middleware) // this one

	stop := start(router)
	paid := event.New("order.paid", []byte(`{"order":"4711"}`))
	_ = pubsub.Publish("orders", paid, paid, paid)
	stop()
	var payments int
	_ = db.QueryRow("select count(*) from payment").Scan(&payments)
	fmt.Println("deliveries: 3, payments:", payments)
	// Output: deliveries: 3, payments: 1
}

// A returned message passes a decorator in its handler's transaction. With a pipeline, use its Middleware and its Publisher instead.
func ExampleReturnThrough() {
	db, drop := exampleDatabase()
	defer drop()
	events, _ := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	sign := message.MessageTransformPublisherDecorator(func(msg *message.Message) { msg.Metadata.Set("signed_by", "billing") })
	publisher, _ := sign(events)
	pubsub := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	router, _ := message.NewRouter(message.RouterConfig{}, nil)
	router.AddMiddleware(middleware.Dedup{DB: db}.Middleware)
	bill := router.AddHandler("bill", "orders", pubsub, "invoices", publisher, func(*message.Message) ([]*message.Message, error) {
		return []*message.Message{message.NewMessage("invoice-1", []byte("invoice"))}, nil
	})

	bill.AddMiddleware(middleware.ReturnThrough(publisher)) // this one

	stop := start(router)
	_ = pubsub.Publish("orders", event.New("order.paid", nil))
	stop()
	var signer string
	_ = db.QueryRow("select metadata ->> 'signed_by' from millrace.outbox").Scan(&signer)
	fmt.Println("signed by", signer)
	// Output: signed by billing
}

// A handler that keeps failing ends as a dead letter, which is replayed after the handler is fixed.
func ExampleDeadLetter() {
	db, drop := exampleDatabase()
	defer drop()
	chain := []message.HandlerMiddleware{
		middleware.Drain,
		middleware.DeadLetter{DB: db}.Middleware,
		middleware.Retry{MaxRetries: middleware.NoRetries}.Middleware,
		middleware.Recoverer,
		middleware.Dedup{DB: db}.Middleware,
	}
	pubsub := gochannel.NewGoChannel(gochannel.Config{BlockPublishUntilSubscriberAck: true}, nil)
	router, _ := message.NewRouter(message.RouterConfig{}, nil)
	router.AddMiddleware(chain...)
	router.AddConsumerHandler("order-projection", "orders", pubsub, func(*message.Message) error { panic("not yet") })
	stop := start(router)
	_ = pubsub.Publish("orders", event.New("order.paid", []byte(`{}`), event.WithID("e-1")))
	stop()

	store, _ := inbox.NewStore(db, inbox.Config{})
	dead, _ := store.Show(context.Background(), "order-projection", "e-1")
	fmt.Println(dead.State, dead.ErrorClass, dead.LastError)

	replays, _ := inbox.NewSubscriber(db, inbox.SubscriberConfig{Consumer: "order-projection"}, nil)
	fixed := make(chan string)
	router, _ = message.NewRouter(message.RouterConfig{}, nil)
	router.AddMiddleware(chain...)
	router.AddConsumerHandler("order-projection.replay", "orders", replays, func(msg *message.Message) error {
		fixed <- msg.Metadata[event.IDKey]
		return nil
	})
	_ = store.Replay(context.Background(), "order-projection", "e-1", inbox.By{Actor: "ann", Reason: "handler fixed"})
	stop = start(router)
	fmt.Println("replayed", <-fixed)
	stop()
	// Output:
	// dead panic handler panicked: not yet
	// replayed e-1
}

func ExampleRetry() {
	retry := middleware.Retry{MaxRetries: 2, InitialInterval: time.Millisecond}
	handler := retry.Middleware(func(*message.Message) ([]*message.Message, error) { return nil, errors.New("out of stock") })
	_, err := handler(event.New("order.paid", nil))
	if failed, ok := errors.AsType[*middleware.RetryError](err); ok {
		fmt.Println(failed.Attempts, "attempts:", failed)
	}
	// Output: 3 attempts: out of stock
}

func ExampleTimeout() {
	handler := middleware.Timeout(time.Millisecond)(func(msg *message.Message) ([]*message.Message, error) {
		<-msg.Context().Done()
		return nil, msg.Context().Err()
	})
	_, err := handler(event.New("order.paid", nil))
	fmt.Println(errors.Is(err, middleware.ErrTimeout))
	// Output: true
}

func ExampleRecoverer() {
	handler := middleware.Recoverer(func(*message.Message) ([]*message.Message, error) { panic("no price") })
	_, err := handler(event.New("order.paid", nil))
	fmt.Println(err)
	// Output: handler panicked: no price
}

func ExampleDrain() {
	ctx, shutDown := context.WithCancel(context.Background())
	defer shutDown()
	handler := middleware.Drain(func(msg *message.Message) ([]*message.Message, error) {
		shutDown()
		return nil, msg.Context().Err()
	})
	msg := message.NewMessageWithContext(ctx, "e-1", nil)
	_, err := handler(msg)
	<-msg.Nacked()
	fmt.Println("nacked, error:", err)
	// Output: nacked, error: <nil>
}

func start(router *message.Router) (stop func()) {
	ended := make(chan error)
	go func() { ended <- router.Run(context.Background()) }()
	<-router.Running()
	return func() {
		if err := errors.Join(router.Close(), <-ended); err != nil {
			panic(err)
		}
	}
}

// exampleDatabase creates a database with Millrace's tables on the server of DATABASE_URL, and runs the statements in it.
// "millrace dev -- go run ." starts such a server. drop removes the database.
func exampleDatabase(statements ...string) (db *sql.DB, drop func()) {
	must := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	address, err := url.Parse(os.Getenv("DATABASE_URL"))
	must(err)
	server, err := sql.Open("postgres", address.String())
	must(err)
	address.Path = "example_" + strings.ToLower(rand.Text())
	_, err = server.Exec("create database " + address.Path)
	must(err)
	db, err = sql.Open("postgres", address.String())
	must(err)
	must(migrations.Up(context.Background(), db, migrations.Config{}))
	_, err = db.Exec(strings.Join(statements, ";"))
	must(err)
	return db, func() {
		must(db.Close())
		_, err := server.Exec("drop database " + address.Path + " with (force)")
		must(errors.Join(err, server.Close()))
	}
}
