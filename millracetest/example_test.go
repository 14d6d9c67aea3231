package millracetest_test

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/outbox"
)

const tables = "create table invoice (order_id text)"

type OrderPaid struct{ Order string }

var orderPaid = handlers.Event[OrderPaid]{Topic: "orders", Type: "order.paid"}

func paid(order string, attributes ...event.Attribute) *message.Message {
	return event.New("order.paid", fmt.Appendf(nil, `{"Order": %q}`, order), attributes...)
}

func pay(db *sql.DB, publisher message.Publisher, order string, attributes ...event.Attribute) error {
	return outbox.InTx(context.Background(), db, func(ctx context.Context, tx *sql.Tx) error {
		return publisher.Publish("orders", event.InTx(ctx, paid(order, attributes...), tx))
	})
}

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

func ExampleNew() {
	t := &testkit.Example{} // your *testing.T
	defer t.Done()

	kit := millracetest.New(t, millracetest.Config{Setup: tables})
	require.NoError(t, kit.Consume("billing", handlers.ConsumerConfig{}, orderPaid.On(bill)))
	msg := paid("4711")
	kit.Deliver("orders", msg, msg)
	fmt.Println(invoices(kit))
	// Output: 4711
}

func ExampleKit_Advance() {
	t := &testkit.Example{} // your *testing.T
	defer t.Done()

	kit := millracetest.New(t, millracetest.Config{Setup: tables})
	require.NoError(t, kit.Consume("billing", handlers.ConsumerConfig{}, orderPaid.On(bill)))
	tomorrow := event.DeliverAt(kit.Now().Add(24 * time.Hour))
	kit.Commits(func() error { return pay(kit.DB(), kit.Outbox(), "4711", tomorrow) }, "order.paid")
	kit.Advance(23 * time.Hour)
	fmt.Println(invoices(kit))
	kit.Advance(time.Hour)
	fmt.Println(invoices(kit))
	// Output:
	// none
	// 4711
}
