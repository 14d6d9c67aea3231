// Slower tests of this package run with: go test -tags gate,full ./internal/admin/inboxstore

package inboxstore_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"go.uber.org/goleak"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

const (
	patience = time.Minute
	tick     = 25 * time.Millisecond
)

var (
	operator  = inbox.By{Actor: "ann", Reason: "handler mended"}
	errEffect = errors.New("effect failed")
)

func newStore(t *testing.T) (*inboxstore.Store, *sql.DB) {
	t.Helper()
	db := testkit.Migrated(t)
	store, err := inboxstore.NewStore(db, inboxstore.Config{})
	require.NoError(t, err)
	return store, db
}

func paid(id string) inbox.Event {
	return inbox.Event{
		Consumer: "projection", ID: id, HasDelivery: true, Delivery: event.Delivery{Topic: "orders", Partition: 1, Offset: 2},
		Payload: []byte("body of " + id), Headers: map[string]string{event.IDKey: id},
	}
}

func deadLetter(t *testing.T, store *inboxstore.Store, e inbox.Event) {
	t.Helper()
	outcome, err := store.Bury(t.Context(), e, inbox.Death{Class: inbox.ClassTransient, FirstError: "first", LastError: "last"}, nil)
	require.NoError(t, err)
	require.Equal(t, inbox.Applied, outcome)
}

var failure = inbox.Death{Class: inbox.ClassTransient, FirstError: "first", LastError: "last"}

// keyed returns an event with the given record key.
func keyed(id, key string) inbox.Event {
	e := paid(id)
	e.Delivery.Key = []byte(key)
	return e
}

// emitted is the event as Subscriber would emit it the first time, but for the claim.
func emitted(e inbox.Event) inbox.Event {
	e.Replayed = true
	return e
}

func nothing(context.Context, *sql.Tx) error { return nil }

func unexpected(context.Context, *sql.Tx) error { panic("handled") }

func handle(t *testing.T, store *inboxstore.Store, e inbox.Event) {
	t.Helper()
	outcome, err := store.Once(t.Context(), e, inbox.Limits{}, nothing)
	require.NoError(t, err)
	require.Equal(t, inbox.Applied, outcome)
}

func park(t *testing.T, store *inboxstore.Store, e inbox.Event) {
	t.Helper()
	outcome, err := store.Park(t.Context(), e, failure, 0, inbox.Block)
	require.NoError(t, err)
	require.Equal(t, inbox.Parked, outcome)
}

func parkBehind(t *testing.T, store *inboxstore.Store, events ...inbox.Event) {
	t.Helper()
	for _, e := range events {
		outcome, err := store.ParkBehind(t.Context(), e)
		require.NoError(t, err)
		require.Equal(t, inbox.Blocked, outcome, e.ID)
	}
}

func states(t *testing.T, store *inboxstore.Store, want map[string]string) {
	t.Helper()
	got := map[string]string{}
	for id := range want {
		d, err := store.Show(t.Context(), "projection", id)
		require.NoError(t, err)
		got[id] = d.State
	}
	require.Equal(t, want, got)
}

func subscribe(t *testing.T, db *sql.DB, config inbox.SubscriberConfig) (*inbox.Subscriber, <-chan *message.Message) {
	t.Helper()
	config.Consumer = "projection"
	config.CloseTimeout = cmp.Or(config.CloseTimeout, 10*time.Millisecond) // many tests leave a message unanswered
	subscriber, err := inbox.NewSubscriber(db, config, nil)
	require.NoError(t, err)
	messages, err := subscriber.Subscribe(t.Context(), "orders")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, subscriber.Close()) })
	return subscriber, messages
}

func forDrivers(t *testing.T, f func(t *testing.T, driver string)) {
	t.Helper()
	for _, driver := range []string{"postgres", "pgx"} {
		t.Run(driver, func(t *testing.T) { f(t, driver) })
	}
}
