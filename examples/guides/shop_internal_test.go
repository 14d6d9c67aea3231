package guides

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/millracetest"
	"github.com/millrace-go/millrace/outbox"
)

const tables = "create table invoice (order_id text, cents bigint)"

func TestAPaymentIsInvoicedOnce(t *testing.T) {
	kit := millracetest.New(t, millracetest.Config{Setup: tables, RollBackFirst: true})
	require.NoError(t, Register(kit))

	kit.Commits(func() error { return pay(kit.DB(), kit.Outbox(), Payment{Order: "4711", Cents: 500}) }, "order.paid")
	kit.Drain()

	require.Equal(t, 500, invoicedCents(t, kit))
	require.Len(t, kit.Events("invoices"), 1)
}

func TestARefundOfTheFirstVersionIsCreditedInCents(t *testing.T) {
	kit := millracetest.New(t, millracetest.Config{Setup: tables})
	require.NoError(t, Register(kit))
	kit.Deliver("orders", event.New("order.refunded", []byte(`{"Order": "4711", "Euros": 2}`)))
	require.Equal(t, -200, invoicedCents(t, kit))
}

func TestPayloadsKeepTheirContracts(t *testing.T) {
	millracetest.Contract(t, paid)
	millracetest.Contract(t, refunded)
}

func pay(db *sql.DB, to *outbox.ContextPublisher, payment Payment) error {
	return outbox.JoinTx(context.Background(), db, func(ctx context.Context, _ *sql.Tx) error { return paid.Publish(ctx, to, payment) })
}

func invoicedCents(t *testing.T, kit *millracetest.Kit) (cents int) {
	t.Helper()
	require.NoError(t, kit.DB().QueryRow("select sum(cents) from invoice").Scan(&cents))
	return cents
}
