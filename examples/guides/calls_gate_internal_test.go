//go:build gate

package guides

import (
	"context"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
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

func TestPostSucceedsOnlyIfTheProviderHasCharged(t *testing.T) {
	bank := http.NewServeMux()
	bank.HandleFunc("/charges", func(http.ResponseWriter, *http.Request) {})
	bank.Handle("/moved", http.RedirectHandler("/charges", http.StatusMovedPermanently))
	bank.HandleFunc("/dropping", func(http.ResponseWriter, *http.Request) { panic(http.ErrAbortHandler) })
	server := httptest.NewServer(bank)
	defer server.Close()
	post := func(path string) error {
		chargesURL = server.URL + path + "?token=example"
		return Post(t.Context(), "key", strings.NewReader("{}"))
	}
	require.NoError(t, post("/charges"))
	for _, path := range []string{"/moved", "/dropping", "/missing"} {
		err := post(path)
		require.Error(t, err, path)
		require.NotContains(t, err.Error(), "token")
	}
}

func TestACallWithoutATypeTakesPlainMessagesBesideAnOwnRouter(t *testing.T) {
	kit := millracetest.New(t, millracetest.Config{Setup: tables + "; create table receipt (order_id text, id text)"})
	router := message.NewDefaultRouter(nil)
	require.NoError(t, AddBilling(router, kit))
	require.NoError(t, RegisterCharges(kit, &fakeBank{}))
	start(t, router)

	require.NoError(t, Checkout(t.Context(), kit.DB(), kit.Publisher(), "4711", []byte(`{"Order": "4711"}`)))
	kit.Drain()

	var order string
	require.NoError(t, kit.DB().QueryRow("select order_id from receipt").Scan(&order))
	require.Equal(t, "4711", order)
}
