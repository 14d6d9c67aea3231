package millracetest_test

import (
	"context"
	"database/sql"
	"fmt"
	"log"
	"slices"
	"testing"
	"time"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/outbox"
)

const tables = "create table invoice (order_id text)"

type OrderPaid struct{ Order string }

var orderPaid = handlers.Event[OrderPaid]{Topic: "orders", Type: "order.paid"}

func bill(ctx context.Context, tx *sql.Tx, e OrderPaid) error {
	_, err := tx.ExecContext(ctx, "insert into invoice values ($1)", e.Order)
	return err
}

func invoices(kit *millracetest.Kit) (orders string) {
	const query = "select coalesce(string_agg(order_id, ' ' order by ctid), 'none') from invoice"
	if err := kit.DB().QueryRowContext(context.Background(), query).Scan(&orders); err != nil {
		panic(err)
	}
	return orders
}

// The kit relays a committed event to its consumer. With RollBackFirst, the handler runs twice, and must still bill once.
func Example() {
	t := &exampleT{} // in a test, use its *testing.T
	defer t.end()

	kit := millracetest.New(t, millracetest.Config{Setup: tables, RollBackFirst: true})
	if err := kit.Consume("billing", handlers.ConsumerConfig{}, orderPaid.On(bill)); err != nil {
		panic(err)
	}
	kit.Commits(func() error {
		return outbox.JoinTx(context.Background(), kit.DB(), func(ctx context.Context, _ *sql.Tx) error {
			return orderPaid.Publish(ctx, kit.Outbox(), OrderPaid{Order: "4711"})
		})
	}, "order.paid")
	kit.Drain()
	fmt.Println(invoices(kit))
	// Output: 4711
}

// The events come from another service, so they are not in your outbox.
func ExampleDeliver() {
	t := &exampleT{} // in a test, use its *testing.T
	defer t.end()

	kit := millracetest.New(t, millracetest.Config{Setup: tables})
	if err := kit.Consume("billing", handlers.ConsumerConfig{}, orderPaid.On(bill)); err != nil {
		panic(err)
	}
	millracetest.Deliver(kit, orderPaid, OrderPaid{Order: "4711"}, OrderPaid{Order: "4712"})
	fmt.Println(invoices(kit))
	// Output: 4711 4712
}

// A timer fires when the kit's clock reaches its time.
func ExampleKit_Advance() {
	t := &exampleT{} // in a test, use its *testing.T
	defer t.end()

	kit := millracetest.New(t, millracetest.Config{Setup: tables})
	if err := kit.Consume("billing", handlers.ConsumerConfig{}, orderPaid.On(bill)); err != nil {
		panic(err)
	}
	err := outbox.JoinTx(context.Background(), kit.DB(), func(ctx context.Context, _ *sql.Tx) error {
		return orderPaid.Schedule(ctx, kit.Outbox(), "4711", kit.Now().Add(24*time.Hour), OrderPaid{Order: "4711"})
	})
	if err != nil {
		panic(err)
	}
	kit.Advance(23 * time.Hour)
	fmt.Println(invoices(kit))
	kit.Advance(time.Hour)
	fmt.Println(invoices(kit))
	// Output:
	// none
	// 4711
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
