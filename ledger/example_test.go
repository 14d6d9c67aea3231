package ledger_test

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/outbox"
)

// An order was committed without its event. A run finds it, and the application writes the event that is missing.
func ExampleLedger_Intend() {
	t := &testkit.Example{}
	defer t.Done()
	ctx, db, topic := context.Background(), testkit.Migrated(t), testkit.Topic(t, 1)
	_, _ = db.Exec(`create table orders (id text primary key, committed_at timestamptz not null default clock_timestamp());
		insert into orders values ('4711')`)
	l, _ := ledger.New(db, ledger.Config{
		Connection: kafka.Connection{Brokers: testkit.Kafka(t)},
		Sources: []ledger.Source{ledger.SQLSource{
			SourceName: "orders", Types: []string{"order"}, DB: db,
			Query: `select id, 'order' as aggregate_type, id as aggregate_id, 1 as version, committed_at, null as failure from orders`,
		}},
	}, nil)
	report, _ := l.Run(ctx)
	fmt.Println(report.Balanced, report.Anomalies[0].Kind, report.Anomalies[0].OperationID)

	intended, err := l.Intend(ctx, ledger.IntendRequest{By: inbox.By{Actor: "ann", Reason: "bug in checkout"}},
		func(ctx context.Context, tx *sql.Tx, i ledger.Intent) error {
			publisher, err := outbox.NewPublisher(tx, outbox.PublisherConfig{}, nil)
			if err != nil {
				return err
			}
			attributes := []event.Attribute{event.Aggregate(i.AggregateType, i.AggregateID, i.AggregateVersion)}
			if i.EventID != "" {
				attributes = append(attributes, event.WithID(i.EventID))
			}
			return publisher.Publish(topic, event.New("order.placed", []byte(`{}`), attributes...))
		})
	fmt.Println(intended.Written, err)

	report, _ = l.Run(ctx)
	fmt.Println(report.Balanced)
	// Output:
	// false no_intent 4711
	// 1 <nil>
	// true
}

// An event that waits for the relay is accounted for, so the run is balanced.
func ExampleLedger_Run() {
	t := &testkit.Example{}
	defer t.Done()
	ctx, db := context.Background(), testkit.Migrated(t)
	topic := testkit.Topic(t, 1)
	err := outbox.InTx(ctx, db, func(_ context.Context, tx *sql.Tx) error {
		publisher, err := outbox.NewPublisher(tx, outbox.PublisherConfig{}, nil)
		if err != nil {
			return err
		}
		return publisher.Publish(topic, event.New("order.placed", []byte(`{}`), event.Aggregate("order", "4711", 1)))
	})
	if err != nil {
		panic(err)
	}
	l, err := ledger.New(db, ledger.Config{Connection: kafka.Connection{Brokers: testkit.Kafka(t)}}, nil)
	if err != nil {
		panic(err)
	}
	report, err := l.Run(ctx)
	fmt.Println(report.Balanced, report.States, err)
	// Output:
	// true map[pending:1] <nil>
}

// No relay runs, so the event becomes late.
func ExampleWatch() {
	t := &testkit.Example{}
	defer t.Done()
	ctx, db := context.Background(), testkit.Migrated(t)
	err := outbox.InTx(ctx, db, func(_ context.Context, tx *sql.Tx) error {
		publisher, err := outbox.NewPublisher(tx, outbox.PublisherConfig{}, nil)
		if err != nil {
			return err
		}
		return publisher.Publish("orders", event.New("order.placed", []byte(`{}`), event.Aggregate("order", "4711", 1)))
	})
	if err != nil {
		panic(err)
	}
	ctx, stop := context.WithTimeout(ctx, time.Minute)
	defer stop()
	watch, err := ledger.NewWatch(db, ledger.WatchConfig{
		Interval:   10 * time.Millisecond,
		AlertAfter: time.Millisecond,
		OnChange: func(_ context.Context, level ledger.Level, _ time.Duration) {
			fmt.Println(level)
			stop()
		},
	}, nil)
	if err != nil {
		panic(err)
	}
	watch.Run(ctx)
	// Output:
	// late
}

// lostEvent returns a ledger whose outbox has a receipt for the event "order-4711", while the topic is empty.
func lostEvent(t *testkit.Example) (l *ledger.Ledger, topic string) {
	db, topic := testkit.Migrated(t), testkit.Topic(t, 1)
	_, err := db.Exec(`with e as (insert into millrace.outbox (event_id, topic, payload) values ('order-4711', $1, '{}') returning *)
		insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
		select shard, position >> 10, array[position], '{0}', '{0}', '{1}', 1 from e`, topic)
	if err != nil {
		panic(err)
	}
	if l, err = ledger.New(db, ledger.Config{Connection: kafka.Connection{Brokers: testkit.Kafka(t)}}, nil); err != nil {
		panic(err)
	}
	return l, topic
}

// Kafka lost an event that it had acknowledged. A run finds the event, and a repair sends it again.
func ExampleLedger_Repair() {
	t := &testkit.Example{}
	defer t.Done()
	ctx := context.Background()
	l, _ := lostEvent(t)
	report, err := l.Run(ctx)
	if err != nil {
		panic(err)
	}
	fmt.Println(report.Anomalies[0].Kind, report.Anomalies[0].EventID)

	publisher, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: kafka.Connection{Brokers: testkit.Kafka(t)}}, nil)
	if err != nil {
		panic(err)
	}
	defer publisher.Close()
	repaired, err := l.Repair(ctx, publisher, ledger.RepairRequest{By: inbox.By{Actor: "ann", Reason: "a broker lost its disk"}})
	fmt.Println(repaired.Sent, err)
	// Output:
	// missing_in_topic order-4711
	// 1 <nil>
}

// A consumer needs an event that is not in the topic. Refill copies the event from the outbox into that consumer's inbox.
func ExampleLedger_Refill() {
	t := &testkit.Example{}
	defer t.Done()
	l, topic := lostEvent(t)
	report, err := l.Refill(context.Background(), ledger.RefillRequest{
		Consumer: "search-v2", Topic: topic, New: true, By: inbox.By{Actor: "ann", Reason: "rebuild the index"},
	})
	fmt.Println(report.Refilled, report.First, err)
	// Output: 1 [order-4711] <nil>
}

// A Schedule starts its first run at once, and then one every hour.
func ExampleSchedule() {
	t := &testkit.Example{}
	defer t.Done()
	l, _ := lostEvent(t)
	schedule := ledger.NewSchedule(l, time.Hour, nil)
	go schedule.Run(context.Background())
	defer schedule.Close()

	for range time.Tick(10 * time.Millisecond) {
		if stats := schedule.Stats(); stats.Runs+stats.Failures > 0 {
			fmt.Println(stats.Runs, stats.Last.States)
			break
		}
	}
	// Output: 1 map[missing:1]
}
