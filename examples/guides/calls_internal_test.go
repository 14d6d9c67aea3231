package guides

import (
	"context"
	"net/http"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/millracetest"
)

type fakeBank struct{ busy bool }

func (b *fakeBank) Charge(context.Context, string, int64) (Receipt, error) {
	if b.busy {
		return Receipt{}, handlers.HTTPError(&http.Response{StatusCode: http.StatusTooManyRequests})
	}
	return Receipt{ID: "r-1"}, nil
}

func TestChargeWaitsForTheBank(t *testing.T) {
	kit := millracetest.New(t, millracetest.Config{Setup: "create table receipt (order_id text, id text)"})
	bank := &fakeBank{busy: true}
	require.NoError(t, RegisterCharges(kit, bank))
	millracetest.Deliver(kit, invoiced, Payment{Order: "4711", Cents: 500}) // the call fails, and the event is parked
	bank.busy = false
	kit.Advance(time.Minute) // the next round succeeds

	var id string
	require.NoError(t, kit.DB().QueryRow("select id from receipt").Scan(&id))
	require.Equal(t, "r-1", id)
}
