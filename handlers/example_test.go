package handlers_test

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
	_ "github.com/lib/pq"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/wrapperspb"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
)

// One declaration serves the writer and the consumer.
// Run it with "millrace dev -- go run .", which sets DATABASE_URL and KAFKA_BROKER.
func Example() {
	type Deposit struct {
		Account string
		Cents   int
	}
	deposited := handlers.Event[Deposit]{
		Topic: "example.deposits", Type: "account.deposited",
		Aggregate: "account", AggregateID: func(d Deposit) string { return d.Account },
	}
	book := func(ctx context.Context, tx *sql.Tx, d Deposit) error {
		e, err := handlers.EventFromContext(ctx)
		if err != nil {
			return err
		}
		fmt.Println(e.Type, "adds", d.Cents, "to", e.AggregateType, e.AggregateID) // book it through tx
		return nil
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

	if err := p.Consume("example-bookkeeping", handlers.ConsumerConfig{}, deposited.On(book)); err != nil {
		panic(err)
	}
	err = p.JoinTx(ctx, func(ctx context.Context, _ *sql.Tx) error {
		return deposited.Publish(ctx, p.Outbox(), Deposit{Account: "ann", Cents: 500})
	})
	if err != nil {
		panic(err)
	}
	if err := p.Serve(ctx, nil); err != nil {
		panic(err)
	}
	// Output: account.deposited adds 500 to account ann
}

// A payload that does not decode fails permanently, so its event becomes a dead letter at once.
func ExampleJSON() {
	type OrderPaid struct {
		Order  string `json:"order"`
		Amount int64  `json:"amount"`
	}
	handle := handlers.JSON(func(ctx context.Context, tx *sql.Tx, e OrderPaid) error {
		fmt.Println("paid:", e.Order, e.Amount) // and a write through tx
		return nil
	})

	tx := &sql.Tx{} // middleware.Dedup puts a real one there
	fmt.Println(handle(event.InTx(context.Background(), event.New("order.paid", []byte(`{"order":"4711","amount":12}`)), tx)))
	err := handle(event.InTx(context.Background(), event.New("order.paid", []byte(`{"order":"4711","amount":"twelve"}`)), tx))
	fmt.Println(errors.Is(err, handlers.ErrUndecodable), event.IsPermanent(err))
	// Output:
	// paid: 4711 12
	// <nil>
	// true true
}

func ExampleRaw() {
	handler := handlers.Raw(func(_ context.Context, _ *sql.Tx, msg *message.Message) error {
		fmt.Println("tombstone:", msg.Payload == nil)
		return nil
	})

	// On a router, middleware.Dedup provides the transaction.
	fmt.Println(handler(event.InTx(context.Background(), event.New("order.deleted", nil), new(sql.Tx))))
	// Output:
	// tombstone: true
	// <nil>
}

// ByRoute chooses a handler for each type. The route without a Type gets all other types.
func ExampleByRoute() {
	type Order struct{ ID string }
	byTopic, err := handlers.ByRoute([]handlers.Route{
		{Topic: "orders", Type: "order.paid", Handler: handlers.JSON(func(ctx context.Context, tx *sql.Tx, e Order) error {
			fmt.Println("paid:", e.ID)
			return nil
		})},
		{Topic: "orders", Type: "order.sent", Handler: handlers.JSON(func(ctx context.Context, tx *sql.Tx, e Order) error {
			fmt.Println("sent:", e.ID)
			return nil
		})},
		{Topic: "orders", Handler: func(*message.Message) error { return nil }},
	}, nil)
	if err != nil {
		panic(err)
	}
	handle := byTopic["orders"]
	for _, eventType := range []string{"order.paid", "order.sent", "order.seen"} {
		_ = handle(event.InTx(context.Background(), event.New(eventType, []byte(`{"id":"4711"}`)), &sql.Tx{}))
	}
	// Output:
	// paid: 4711
	// sent: 4711
}

// Proto takes the payload's type from your function.
func ExampleProto() {
	handle := handlers.Proto(func(ctx context.Context, tx *sql.Tx, e *wrapperspb.StringValue) error {
		fmt.Println("paid:", e.GetValue())
		return nil
	})
	payload, _ := proto.Marshal(wrapperspb.String("4711"))
	fmt.Println(handle(event.InTx(context.Background(), event.New("order.paid", payload), &sql.Tx{})))
	// Output:
	// paid: 4711
	// <nil>
}

// The handler knows only format 2, and gets older payloads converted to it.
func ExampleUpcasters() {
	var upcasters handlers.Upcasters
	upcasters.Add("order.paid", 1, func(payload []byte) ([]byte, error) { // format 2 says "order" for "id"
		return []byte(strings.Replace(string(payload), `"id"`, `"order"`, 1)), nil
	})
	handle := upcasters.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		fmt.Println(msg.Metadata[event.VersionKey], string(msg.Payload))
		return nil, nil
	})
	for version, payload := range []string{`{"id":"4711"}`, `{"order":"4712"}`, `{"orders":["4713"]}`} {
		msg := event.New("order.paid", []byte(payload), event.SchemaVersion(version+1))
		if _, err := handle(event.InTx(context.Background(), msg, &sql.Tx{})); err != nil {
			fmt.Println(err)
		}
	}
	// Output:
	// 2 {"order":"4711"}
	// 2 {"order":"4712"}
	// handlers: event_version is newer than this handler knows: "order.paid" has version 3, known up to 2: deploy a newer handler and replay the event, or call Upcasters.Current
}

// In binary and in structured mode, the handler gets the CloudEvent's data as its payload.
func ExampleCloudEvents() {
	handle := handlers.CloudEvents( // before Drain
		handlers.CloudEventData( // after Dedup
			func(msg *message.Message) ([]*message.Message, error) {
				fmt.Println(msg.Metadata[event.IDKey], "|", msg.Metadata[event.TypeKey], "|", msg.Metadata["ce_subject"], "|", string(msg.Payload))
				return nil, nil
			}))

	binary := message.NewMessage("", []byte(`{"amount":12}`))
	binary.Metadata = message.Metadata{
		"ce_specversion": "1.0", "ce_id": "7", "ce_source": "/orders", "ce_type": "com.example.paid", "ce_subject": "4711",
	}
	structured := message.NewMessage("", []byte(`{"specversion":"1.0","id":"8","source":"/orders","type":"com.example.paid",
		"subject":"4712","data":{"amount":13}}`))
	structured.Metadata.Set("content-type", "application/cloudevents+json")
	for _, msg := range []*message.Message{binary, structured} {
		_, _ = handle(msg)
	}
	// Output:
	// /orders 7 | com.example.paid | 4711 | {"amount":12}
	// /orders 8 | com.example.paid | 4712 | {"amount":13}
}

// NewCloudEvent converts an event for systems that read CloudEvents.
func ExampleNewCloudEvent() {
	msg := event.New("order.paid", []byte(`{"amount":12}`), event.WithID("e-1"), event.Aggregate("order", "4711", 3))
	c := handlers.NewCloudEvent(msg, "/services/orders")
	c.Subject = "4711"
	fmt.Println(c.WriteStructured(msg))
	fmt.Println(string(msg.Payload))
	// Output:
	// <nil>
	// {"aggregateid":"4711","aggregatetype":"order","aggregateversion":"3","eventid":"e-1","eventkind":"fact","eventversion":"1","id":"e-1","source":"/services/orders","specversion":"1.0","subject":"4711","type":"order.paid","data":{"amount":12}}
}

// Version 1 comes after version 2: it does not overwrite the status, but is still counted.
func ExampleProjection() {
	db, drop := exampleDatabase("create table order_view (order_id text primary key, status text, status_version bigint, events int not null default 0)")
	defer drop()
	status := handlers.Projection{Table: "order_view", Key: []string{"order_id"}, Version: "status_version"}
	project := func(ctx context.Context, tx *sql.Tx, version int64, value string) error {
		applied, err := status.Apply(ctx, tx, []any{"4711"}, version, func(ctx context.Context, tx *sql.Tx) error {
			_, err := tx.ExecContext(ctx, "update order_view set status = $1 where order_id = '4711'", value)
			return err
		})
		if err != nil {
			return err
		}
		fmt.Println("version", version, "applied:", applied)
		_, err = tx.ExecContext(ctx, "update order_view set events = events + 1 where order_id = '4711'")
		return err
	}

	_ = outbox.JoinTx(context.Background(), db, func(ctx context.Context, tx *sql.Tx) error { return project(ctx, tx, 2, "shipped") })
	_ = outbox.JoinTx(context.Background(), db, func(ctx context.Context, tx *sql.Tx) error { return project(ctx, tx, 1, "paid") })
	var view string
	_ = db.QueryRow("select concat_ws(' ', status, status_version, events) from order_view").Scan(&view)
	fmt.Println(view)
	// Output:
	// version 2 applied: true
	// version 1 applied: false
	// shipped 2 2
}

// Version 3 comes before version 2: it fails until version 2 has been applied.
func ExampleSequence() {
	db, drop := exampleDatabase("create table balance (account text primary key, cents bigint not null default 0, version bigint)")
	defer drop()
	balance := handlers.Sequence{Projection: handlers.Projection{Table: "balance", Key: []string{"account"}, Version: "version"}}
	book := func(version, cents int64) error {
		return outbox.JoinTx(context.Background(), db, func(ctx context.Context, tx *sql.Tx) error {
			_, err := balance.Apply(ctx, tx, []any{"4711"}, version, func(ctx context.Context, tx *sql.Tx) error {
				_, err := tx.ExecContext(ctx, "update balance set cents = cents + $1 where account = '4711'", cents)
				return err
			})
			return err
		})
	}
	fmt.Println(book(1, 10))
	fmt.Println(book(3, -5))
	fmt.Println(book(2, 20), book(3, -5))
	// Output:
	// <nil>
	// handlers: sequence balance: versions are missing before this one: 3 came after 1
	// <nil> <nil>
}

// The handler fails after it has charged the card; the next attempt does not charge it again.
func ExampleExternal() {
	db, drop := exampleDatabase("create table receipt (number text)")
	defer drop()
	effects := handlers.External{DB: db}
	attempt := 0
	handler := handlers.JSON(func(ctx context.Context, tx *sql.Tx, _ struct{}) error {
		attempt++
		receipt, err := effects.Do(ctx, "charge", func(_ context.Context, key string) ([]byte, error) {
			fmt.Println("charging, once for this key") // a request with the header Idempotency-Key: key
			return []byte("receipt 1"), nil
		})
		if err != nil {
			return err
		}
		fmt.Println("attempt", attempt, "has", string(receipt))
		if attempt == 1 {
			return errors.New("broken")
		}
		_, err = tx.ExecContext(ctx, "insert into receipt values ($1)", string(receipt))
		return err
	})
	// Dedup stands in for a consumer, which makes such attempts itself.
	deliver := middleware.Dedup{DB: db, Consumer: "billing"}.Middleware(func(msg *message.Message) ([]*message.Message, error) {
		return nil, handler(msg)
	})
	for range 2 {
		_, err := deliver(event.New("order.paid", []byte(`{}`), event.WithID("e-1")))
		fmt.Println(err)
	}
	// Output:
	// charging, once for this key
	// attempt 1 has receipt 1
	// broken
	// attempt 2 has receipt 1
	// <nil>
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
