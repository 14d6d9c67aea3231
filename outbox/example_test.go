package outbox_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"strings"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

// One transaction pays the order and writes the event: both happen or neither does.
func ExampleInTx() {
	ctx := context.Background()
	db, end := exampleDatabase()
	defer end()

	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil) // once, for the life of the process
	if err != nil {
		panic(err)
	}
	pay := func(id string, version int64) error {
		return outbox.InTx(ctx, db, func(ctx context.Context, tx *sql.Tx) error {
			err := outbox.UpdateVersioned(ctx, tx,
				"update orders set state = 'paid', version = version + 1 where id = $1 and version = $2", id, version)
			if err != nil {
				return err
			}
			msg := event.New("order.paid", []byte(`{"amount":100}`), event.Aggregate("order", id, version+1))
			return publisher.Publish("orders", event.InTx(ctx, msg, tx))
		})
	}
	fmt.Println(pay("4711", 1))
	fmt.Println(errors.Is(pay("4711", 1), outbox.ErrVersionConflict)) // somebody else was first
	printOutbox(db)
	// Output:
	// <nil>
	// true
	// orders order.paid 4711 v2 {"amount":100}
}

// With the transaction at hand, a publisher can be bound to it.
func ExampleNewPublisher() {
	db, end := exampleDatabase()
	defer end()

	tx, err := db.Begin()
	if err != nil {
		panic(err)
	}
	defer tx.Rollback() //nolint:errcheck // after Commit it has nothing to do
	publisher, err := outbox.NewPublisher(tx, outbox.PublisherConfig{}, nil)
	if err != nil {
		panic(err)
	}
	if err := publisher.Publish("orders", event.New("order.paid", []byte(`{}`))); err != nil {
		panic(err)
	}
	if err := tx.Commit(); err != nil {
		panic(err)
	}
	printOutbox(db)
	// Output: orders order.paid {}
}

// OrderPaid is an event of Watermill's cqrs component.
type OrderPaid struct{ ID string }

// A cqrs.EventBus made once writes in the transaction that the context carries.
func ExampleContextPublisher_eventBus() {
	ctx := context.Background()
	db, end := exampleDatabase()
	defer end()

	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	if err != nil {
		panic(err)
	}
	bus, err := cqrs.NewEventBusWithConfig(publisher, cqrs.EventBusConfig{
		GeneratePublishTopic: func(cqrs.GenerateEventPublishTopicParams) (string, error) { return "orders", nil },
		Marshaler:            cqrs.JSONMarshaler{GenerateName: cqrs.StructName},
	})
	if err != nil {
		panic(err)
	}
	err = outbox.InTx(ctx, db, func(ctx context.Context, _ *sql.Tx) error {
		return bus.Publish(ctx, OrderPaid{ID: "4711"})
	})
	fmt.Println(err)
	fmt.Println(errors.Is(bus.Publish(ctx, OrderPaid{ID: "4711"}), outbox.ErrNoTx))
	printOutbox(db)
	// Output:
	// <nil>
	// true
	// orders OrderPaid {"ID":"4711"}
}

// Events that may have been written before, by an import that is run again, say, leave the transaction alive.
func ExamplePublisher_PublishNew() {
	ctx := context.Background()
	db, end := exampleDatabase()
	defer end()

	for range 2 {
		err := outbox.InTx(ctx, db, func(_ context.Context, tx *sql.Tx) error {
			publisher, err := outbox.NewPublisher(tx, outbox.PublisherConfig{}, nil)
			if err != nil {
				return err
			}
			conflicts, err := publisher.PublishNew("orders", event.New("order.imported", []byte(`{}`), event.WithID("import-1")))
			fmt.Println(conflicts)
			return err
		})
		if err != nil {
			panic(err)
		}
	}
	printOutbox(db)
	// Output:
	// []
	// [{import-1 import-1}]
	// orders order.imported {}
}

// When the answer to COMMIT is lost, the event tells whether the transaction took effect.
func ExampleLookup() {
	ctx := context.Background()
	db, end := exampleDatabase()
	defer end()

	msg := event.New("order.paid", []byte(`{}`))
	write := func() error {
		return outbox.InTx(ctx, db, func(_ context.Context, tx *sql.Tx) error {
			publisher, err := outbox.NewPublisher(tx, outbox.PublisherConfig{}, nil)
			if err != nil {
				return err
			}
			return publisher.Publish("orders", msg)
		})
	}
	err := write()
	if errors.Is(err, outbox.ErrOutcomeUnknown) {
		outcome, lookupErr := outbox.Lookup(ctx, db, msg.UUID)
		switch {
		case lookupErr != nil:
			err = lookupErr // still unknown
		case outcome.Committed:
			err = nil
		default:
			err = write() // under the same event_id
		}
	}
	fmt.Println(err)
	printOutbox(db)
	// Output:
	// <nil>
	// orders order.paid {}
}

// Aggregates whose tables keep no version get one from the outbox.
func ExampleNextVersion() {
	ctx := context.Background()
	db, end := exampleDatabase()
	defer end()

	for range 2 {
		err := outbox.InTx(ctx, db, func(ctx context.Context, tx *sql.Tx) error {
			version, err := outbox.NextVersion(ctx, tx, "invoice", "I-1")
			if err != nil {
				return err
			}
			publisher, err := outbox.NewPublisher(tx, outbox.PublisherConfig{}, nil)
			if err != nil {
				return err
			}
			return publisher.Publish("invoices", event.New("invoice.changed", nil, event.Aggregate("invoice", "I-1", version)))
		})
		if err != nil {
			panic(err)
		}
	}
	printOutbox(db)
	// Output:
	// invoices invoice.changed I-1 v1
	// invoices invoice.changed I-1 v2
}

// The broker is being moved: hold the orders back, and let them go again.
func ExampleOperator() {
	ctx := context.Background()
	db, end := exampleDatabase()
	defer end()

	operator, err := outbox.NewOperator(db, outbox.OperatorConfig{Actor: "ann"})
	if err != nil {
		panic(err)
	}
	pause := outbox.Pause{Topic: "orders", Reason: "the broker is being moved"}
	if err := operator.Pause(ctx, pause, false); err != nil {
		panic(err)
	}
	stats, err := operator.Stats(ctx)
	if err != nil {
		panic(err)
	}
	for _, p := range stats.Paused {
		fmt.Println(p, "by", p.Actor)
	}
	if err := operator.Resume(ctx, pause, false); err != nil {
		panic(err)
	}
	fmt.Println(operator.Resume(ctx, pause, false))
	// Output:
	// topic orders by ann
	// outbox: resume: topic orders: not paused
}

// A customer's events go nowhere because their topic was closed: send them to another one.
func ExampleOperator_Edit() {
	ctx := context.Background()
	db, end := exampleDatabase()
	defer end()
	operator, err := outbox.NewOperator(db, outbox.OperatorConfig{Actor: "ann"})
	if err != nil {
		panic(err)
	}
	changes, err := operator.Edit(ctx, outbox.Edit{Topic: "orders.v2"}, outbox.Operation{
		Matching: outbox.ParkedFilter{State: "quarantined", Topic: "orders"},
		Reason:   "orders was closed",
		DryRun:   true,
	})
	if err != nil {
		panic(err)
	}
	for _, c := range changes {
		fmt.Println(c.EventID, c.State, c.Differences, c.Err)
	}
	fmt.Println(len(changes), "events")
	// Output: 0 events
}

// With lib/pq, a prepared statement saves one round trip for each event.
func ExamplePrepareInsert() {
	ctx := context.Background()
	db, end := exampleDatabase()
	defer end()

	insert, err := outbox.PrepareInsert(ctx, db, outbox.DefaultSchema)
	if err != nil {
		panic(err)
	}
	defer insert.Close()
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{Insert: insert}, nil)
	if err != nil {
		panic(err)
	}
	err = outbox.InTx(ctx, db, func(ctx context.Context, tx *sql.Tx) error {
		return publisher.Publish("orders", event.InTx(ctx, event.New("order.paid", []byte(`{}`)), tx))
	})
	if err != nil {
		panic(err)
	}
	printOutbox(db)
	// Output: orders order.paid {}
}

// RunOnce relays the pending events and returns. Each message is an envelope of Watermill's forwarder.
func ExampleSubscriber_RunOnce() {
	ctx := context.Background()
	db, end := exampleDatabase()
	defer end()

	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	if err != nil {
		panic(err)
	}
	err = outbox.InTx(ctx, db, func(ctx context.Context, tx *sql.Tx) error {
		return publisher.Publish("orders", event.InTx(ctx, event.New("order.paid", []byte(`{}`)), tx))
	})
	if err != nil {
		panic(err)
	}

	relay, err := outbox.NewSubscriber(db, outbox.SubscriberConfig{}, nil)
	if err != nil {
		panic(err)
	}
	defer relay.Close()
	fmt.Println(relay.RunOnce(ctx, 100, func(msg *message.Message) error {
		var envelope struct {
			Topic string `json:"destination_topic"`
		}
		err := json.Unmarshal(msg.Payload, &envelope)
		fmt.Println("send to", envelope.Topic)
		return err
	}))
	// Output:
	// send to orders
	// 1 <nil>
}

// The first number of partitions counts as confirmed. Any other number needs Operator.ConfirmPartitions.
func ExamplePartitions() {
	db, end := exampleDatabase()
	defer end()

	partitions, err := outbox.NewPartitions(db, outbox.DefaultSchema)
	if err != nil {
		panic(err)
	}
	fmt.Println(partitions.Check("orders", 6))
	fmt.Println(errors.Is(partitions.Check("orders", 12), outbox.ErrPartitionsChanged))
	// Output:
	// <nil>
	// true
}

// exampleDatabase is a migrated database with a table of orders, and the function that ends it.
func exampleDatabase() (db *sql.DB, end func()) {
	e := &testkit.Example{}
	db = testkit.Migrated(e)
	if _, err := db.Exec("create table orders (id text primary key, state text, version bigint); insert into orders values ('4711', 'open', 1)"); err != nil {
		panic(err)
	}
	return db, e.Done
}

// printOutbox shows what a relay will send.
func printOutbox(db *sql.DB) {
	rows, err := db.Query(`select topic, event_type, coalesce(aggregate_id || ' v' || aggregate_version, ''), coalesce(convert_from(payload, 'UTF8'), '')
		from millrace.outbox order by position`)
	if err != nil {
		panic(err)
	}
	defer rows.Close()
	for rows.Next() {
		var topic, eventType, aggregate, payload string
		if err := rows.Scan(&topic, &eventType, &aggregate, &payload); err != nil {
			panic(err)
		}
		fmt.Println(strings.Join(strings.Fields(topic+" "+eventType+" "+aggregate+" "+payload), " "))
	}
	if err := rows.Err(); err != nil {
		panic(err)
	}
}
