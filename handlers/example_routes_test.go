package handlers_test

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"log"
	"os"
	"slices"
	"testing"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/millracetest"
)

// The first call fails, so the event is parked. The next round calls again with the same idempotency key.
// In a service, call Consume on your pipeline instead of the test kit.
func ExampleCall() {
	kit, stop := exampleKit("create table receipt (order_id text, number text)")
	defer stop()
	type Invoice struct{ Order string }
	invoiced := handlers.Event[Invoice]{Topic: "invoices", Type: "invoice.written"}

	var firstKey string
	charge := func(_ context.Context, key string, _ Invoice) (string, error) { // a request with the header Idempotency-Key: key
		if firstKey == "" {
			firstKey = key
			fmt.Println("the bank is busy")
			return "", handlers.Refused(errors.New("HTTP 503"))
		}
		fmt.Println("charged with the same key:", key == firstKey)
		return "R-17", nil
	}
	keep := func(ctx context.Context, tx *sql.Tx, i Invoice, number string) error {
		fmt.Println("order", i.Order, "has receipt", number)
		_, err := tx.ExecContext(ctx, "insert into receipt values ($1, $2)", i.Order, number)
		return err
	}
	if err := kit.Consume("bank", handlers.ConsumerConfig{}, handlers.Call(invoiced, "charge", charge, keep)); err != nil {
		panic(err)
	}

	millracetest.Deliver(kit, invoiced, Invoice{Order: "4711"})
	kit.Advance(time.Minute)
	// Output:
	// the bank is busy
	// charged with the same key: true
	// order 4711 has receipt R-17
}

// One statement writes all events of the slice. In a service, call Consume on your pipeline instead of the test kit.
func ExampleEvent_OnSlice() {
	kit, stop := exampleKit("create table visit (page text)")
	defer stop()
	type Visit struct{ Page string }
	visited := handlers.Event[Visit]{Topic: "visits", Type: "page.visited"}

	store := func(ctx context.Context, tx *sql.Tx, items []handlers.Item[Visit]) error {
		pages := make(pq.StringArray, len(items))
		for i, item := range items {
			pages[i] = item.Value.Page
		}
		fmt.Println("one insert for", pages)
		_, err := tx.ExecContext(ctx, "insert into visit select unnest($1::text[])", pages)
		return err
	}
	if err := kit.Consume("statistics", handlers.ConsumerConfig{}, visited.OnSlice(store)); err != nil {
		panic(err)
	}

	millracetest.Deliver(kit, visited, Visit{Page: "home"}, Visit{Page: "cart"}, Visit{Page: "help"})
	// Output: one insert for [home cart help]
}

// The series ticks each night, and a consumer handles each tick like any other event.
// In a service, pass your pipeline instead of the test kit.
func ExampleEvent_Every() {
	kit, stop := exampleKit("")
	defer stop()
	type Day struct{ End time.Time }
	dayEnded := handlers.Event[Day]{Topic: "days", Type: "day.ended"}

	closeBooks := func(_ context.Context, _ *sql.Tx, d Day) error {
		fmt.Println("closing the books at", d.End.Format("15:04 MST"))
		return nil
	}
	err := errors.Join(
		dayEnded.Every(kit, "books", "0 3 * * *", "UTC", func(at time.Time) Day { return Day{End: at} }),
		kit.Consume("books", handlers.ConsumerConfig{}, dayEnded.On(closeBooks)),
	)
	if err != nil {
		panic(err)
	}

	kit.Advance(48 * time.Hour)
	// Output:
	// closing the books at 03:00 UTC
	// closing the books at 03:00 UTC
}

// Every replica that listens gets the event. In a service, call Listen on your pipeline instead of the test kit.
func ExampleEvent_Listen() {
	kit, stop := exampleKit("")
	defer stop()
	type Price struct{ Article string }
	changed := handlers.Event[Price]{Topic: "prices", Type: "price.changed"}

	forget := func(_ context.Context, p Price) error {
		fmt.Println("the cache forgets", p.Article)
		return nil
	}
	if err := kit.Listen(changed.Listen(forget)); err != nil {
		panic(err)
	}

	millracetest.Deliver(kit, changed, Price{Article: "tea"})
	// Output: the cache forgets tea
}

// exampleKit returns a test kit outside a test. In a test, call millracetest.New with its *testing.T.
func exampleKit(setup string) (kit *millracetest.Kit, stop func()) {
	t := &exampleT{}
	return millracetest.New(t, millracetest.Config{ServerURL: os.Getenv("DATABASE_URL"), Setup: setup}), t.end
}

// exampleT lets the examples run outside a test. Your tests do not need it.
type exampleT struct {
	testing.TB
	cleanups []func()
}

func (*exampleT) Name() string                   { return "example" }
func (*exampleT) Helper()                        {}
func (*exampleT) Failed() bool                   { return false }
func (*exampleT) Logf(string, ...any)            {}
func (*exampleT) Errorf(format string, a ...any) { log.Panicf(format, a...) }
func (*exampleT) FailNow()                       { log.Panic("the example failed") }
func (t *exampleT) Cleanup(f func())             { t.cleanups = append(t.cleanups, f) }

func (t *exampleT) end() {
	for _, cleanup := range slices.Backward(t.cleanups) {
		cleanup()
	}
}
