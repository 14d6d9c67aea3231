//go:build gate

package main

import (
	"net/http"
	"net/http/httptest"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/millracetest"
)

func request(url, key, item string) *http.Request {
	r := httptest.NewRequest(http.MethodPost, url, strings.NewReader("item="+item))
	r.RequestURI = "" // a client refuses it
	r.Header.Set("Idempotency-Key", key)
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	return r
}

func openShop(t *testing.T) (kit *millracetest.Kit, post func(path, key, item string) int) {
	t.Helper()
	kit = millracetest.New(t, millracetest.Config{Setup: tables, RollBackFirst: true})
	s := shop{db: kit.DB(), outbox: kit.Outbox(), patience: time.Hour}
	require.NoError(t, s.consume(kit))
	return kit, func(path, key, item string) int {
		answer := httptest.NewRecorder()
		s.routes().ServeHTTP(answer, request(path, key, item))
		return answer.Code
	}
}

func available(t *testing.T, kit *millracetest.Kit) (n int) {
	t.Helper()
	require.NoError(t, kit.DB().QueryRow("select available from stock").Scan(&n))
	return n
}

func history(kit *millracetest.Kit) (events []string) {
	for _, e := range kit.Events("checkout") {
		m := e.Message.Metadata
		events = append(events, m["aggregate_id"]+m["aggregate_version"]+" "+m["event_type"])
	}
	return events
}

func TestAnUnpaidOrderIsReleasedAndItsLatePaymentRefunded(t *testing.T) {
	t.Parallel()
	kit, post := openShop(t)
	require.Equal(t, http.StatusCreated, post("/orders", "a", "tea"))
	require.Equal(t, http.StatusCreated, post("/orders", "b", "tea"))
	require.Equal(t, http.StatusOK, post("/orders/a/payment", "", ""))
	kit.Advance(2 * time.Hour)
	for range 2 {
		require.Equal(t, http.StatusOK, post("/orders/a/payment", "", ""))
		require.Equal(t, http.StatusGone, post("/orders/b/payment", "", ""))
	}
	require.Equal(t, []string{"a1 order.placed", "b1 order.placed", "a2 order.paid", "b2 order.timed_out", "b3 order.released", "b4 order.refund_due"}, history(kit))
	require.Equal(t, 9999, available(t, kit))
}

func TestARepeatedRequestMakesNoSecondOrder(t *testing.T) {
	t.Parallel()
	kit, post := openShop(t)
	var clients sync.WaitGroup
	for range 5 {
		clients.Go(func() { assert.Equal(t, http.StatusCreated, post("/orders", "a", "tea")) })
	}
	clients.Wait()
	require.Equal(t, http.StatusConflict, post("/orders", "a", "coffee"))
	require.Equal(t, http.StatusBadRequest, post("/orders", "", "tea"))
	require.Equal(t, []string{"a1 order.placed"}, history(kit))
	require.Equal(t, 9999, available(t, kit))
}
