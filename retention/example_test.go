package retention_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/url"
	"os"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/retention"
)

// A pass says why it kept each row.
func ExampleCleaner_Clean() {
	db, drop := scratchDatabase()
	defer drop()
	ctx := context.Background()
	err := outbox.JoinTx(ctx, db, func(_ context.Context, tx *sql.Tx) error {
		publisher, err := outbox.NewPublisher(tx, outbox.PublisherConfig{}, nil)
		if err != nil {
			return err
		}
		return publisher.Publish("orders", event.New("order.placed", []byte(`{}`), event.Aggregate("order", "4711", 1)))
	})
	if err != nil {
		panic(err)
	}
	cleaner, err := retention.NewCleaner(db, retention.Config{Outbox: 7 * 24 * time.Hour}, nil)
	if err != nil {
		panic(err)
	}
	result, err := cleaner.Clean(ctx)
	fmt.Println(result.Rows(), result.Kept, err)
	// Output:
	// 0 map[too_young:1] <nil>
}

// Inbox rows must outlive the records of their topic.
func ExampleWindow_Check() {
	const day = 24 * time.Hour
	window := retention.Config{Inbox: 14 * day}.Window()
	fmt.Println(window.Check(7*day), errors.Is(window.Check(30*day), retention.ErrWindow))
	// Output: <nil> true
}

// Restore brings back an event that a pass archived and deleted.
func ExampleRestore() {
	db, drop := scratchDatabase()
	defer drop()
	addOldEvent(db)
	ctx := context.Background()
	archive, err := os.MkdirTemp("", "archive")
	if err != nil {
		panic(err)
	}
	defer os.RemoveAll(archive)
	cleaner, err := retention.NewCleaner(db, retention.Config{Archive: archive}, nil)
	if err != nil {
		panic(err)
	}
	result, err := cleaner.Clean(ctx)
	fmt.Println("deleted", result.Deleted["outbox"], err)

	restored, err := retention.Restore(ctx, db, retention.RestoreConfig{Archive: archive}, inbox.By{Actor: "ann", Reason: "tax audit"})
	fmt.Println("restored", restored.Rows, err)
	// Output:
	// deleted 1 <nil>
	// restored 1 <nil>
}

// PurgeInbox refuses to delete rows that are still needed to recognise duplicates.
func ExampleCleaner_PurgeInbox() {
	db, drop := scratchDatabase()
	defer drop()
	ctx, by := context.Background(), inbox.By{Actor: "ann", Reason: "free disk space"}
	addOldEvent(db)
	cleaner, err := retention.NewCleaner(db, retention.Config{Outbox: retention.Forever}, nil)
	if err != nil {
		panic(err)
	}
	_, err = cleaner.PurgeInbox(ctx, retention.PurgeConfig{OlderThan: time.Hour}, by)
	fmt.Println(errors.Is(err, retention.ErrDedupWindow))

	purged, err := cleaner.PurgeInbox(ctx, retention.PurgeConfig{OlderThan: 20 * 24 * time.Hour}, by)
	fmt.Println(purged.Rows, err)
	// Output:
	// true
	// 1 <nil>
}

// Forget a retired consumer, so that passes stop keeping events for it.
func ExampleCleaner_Forget() {
	db, drop := scratchDatabase()
	defer drop()
	addOldEvent(db)
	cleaner, err := retention.NewCleaner(db, retention.Config{}, nil)
	if err != nil {
		panic(err)
	}
	topics, err := cleaner.Forget(context.Background(), "mails", "", inbox.By{Actor: "ann", Reason: "service retired"}, false)
	fmt.Println(topics, err)
	// Output: 1 <nil>
}

// addOldEvent writes one reconciled event, which the consumer "mails" handled 30 days ago.
func addOldEvent(db *sql.DB) {
	for _, statement := range []string{
		`insert into millrace.outbox (event_id, topic, payload, created_at) values ('order-4711', 'orders', '{}', now() - interval '30 days')`,
		`insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version, sent_at)
		 select shard, position >> 10, array[position], '{0}', '{0}', '{1}', 1, created_at from millrace.outbox`,
		`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, created_at, updated_at)
		 select 'mails', event_id, 'done', topic, sha256(payload), created_at, created_at from millrace.outbox`,
		`insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan, report, balanced)
		 values (gen_random_uuid(), 'done', pg_current_snapshot(), '0/0', millrace.anchor(), now(), '{}', '{"topics":[]}', true)`,
	} {
		if _, err := db.Exec(statement); err != nil {
			panic(err)
		}
	}
}

// scratchDatabase creates a migrated database on the server of DATABASE_URL, because these examples forge and delete rows.
func scratchDatabase() (db *sql.DB, drop func()) {
	check := func(err error) {
		if err != nil {
			panic(err)
		}
	}
	address, err := url.Parse(os.Getenv("DATABASE_URL"))
	check(err)
	server, err := sql.Open("postgres", address.String())
	check(err)
	address.Path = fmt.Sprint("example_", rand.Uint64())
	_, err = server.Exec("create database " + address.Path)
	check(err)
	db, err = sql.Open("postgres", address.String())
	check(err)
	check(migrations.Up(context.Background(), db, migrations.Config{}))
	return db, func() {
		check(db.Close())
		_, err := server.Exec("drop database " + address.Path + " with (force)")
		check(errors.Join(err, server.Close()))
	}
}
