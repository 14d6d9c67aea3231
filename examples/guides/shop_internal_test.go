package guides

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/millracetest"
)

func TestAPaymentIsInvoicedOnce(t *testing.T) {
	kit := millracetest.New(t, millracetest.Config{Setup: tables, RollBackFirst: true})
	require.NoError(t, Register(kit))

	payment := Payment{Order: "4711", Cents: 500}
	kit.Commits(func() error { return Pay(t.Context(), kit.DB(), kit.Outbox(), payment) }, "order.paid")
	kit.Drain()

	var cents int
	require.NoError(t, kit.DB().QueryRow("select sum(cents) from invoice").Scan(&cents))
	require.Equal(t, 500, cents)
	require.Len(t, kit.Events("invoices"), 1)
}

func TestARefundInTheFirstFormatIsCreditedInCents(t *testing.T) {
	kit := millracetest.New(t, millracetest.Config{Setup: tables})
	require.NoError(t, RegisterRefunds(kit))
	kit.Deliver("orders", event.New("order.refunded", []byte(`{"Order": "4711", "Euros": 2}`)))

	var cents int
	require.NoError(t, kit.DB().QueryRow("select sum(cents) from invoice").Scan(&cents))
	require.Equal(t, -200, cents)
}

func TestPayloadsKeepTheirContracts(t *testing.T) {
	millracetest.Contract(t, paid)
	millracetest.Contract(t, refunded)
}
