package inboxstore_test

import (
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// refill adds one event, and checks its state. "" means that it had a row.
func refill(t *testing.T, store *inboxstore.Store, place int64, want string, e inbox.Event) {
	t.Helper()
	added, err := store.Refill(t.Context(), inboxstore.Batch{Consumer: "projection", Topic: "orders", Events: []inbox.Event{e}, Places: []int64{place}, Hold: time.Hour})
	require.NoError(t, err)
	require.Equal(t, want != "", added == 1, e.ID)
	if want != "" {
		require.Equal(t, want, state(t, store, e.ID), e.ID)
	}
}

func complete(t *testing.T, store *inboxstore.Store, key string) {
	t.Helper()
	_, err := store.Refill(t.Context(), inboxstore.Batch{Consumer: "projection", Topic: "orders", Hold: time.Hour, Complete: [][]byte{[]byte(key)}})
	require.NoError(t, err)
}

// drained handles events until none is due, and returns them in the order of handling.
func drained(t *testing.T, store *inboxstore.Store, db *sql.DB, key string) (order []string) {
	t.Helper()
	for {
		e := keyed("", key)
		err := db.QueryRow(`select event_id, claim from millrace.inbox where state = 'parked' and due_at <= now() and record_key = $1`, e.Delivery.Key).Scan(&e.ID, &e.Claim)
		if err != nil {
			require.ErrorIs(t, err, sql.ErrNoRows)
			return order
		}
		order = append(order, e.ID)
		handle(t, store, emitted(e))
	}
}

func TestRefilledEventsComeInTheirPlaceWhateverWasDeliveredMeanwhile(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	refill(t, store, 1, inbox.StateParked, keyed("e-1", "a"))
	_, err := store.Once(t.Context(), keyed("e-9", "a"), inbox.Limits{}, unexpected)
	require.ErrorIs(t, err, inbox.ErrBlocked)
	parkBehind(t, store, keyed("e-9", "a"), keyed("e-3", "a"), keyed("e-4", "a"))
	refill(t, store, 2, inbox.StateBlocked, keyed("e-2", "a"))
	refill(t, store, 3, "", keyed("e-3", "a"))
	refill(t, store, 4, "", keyed("e-4", "a"))
	refill(t, store, 5, inbox.StateBlocked, keyed("e-5", "a"))
	require.Empty(t, drained(t, store, db, "a"), "held")
	waiting, err := store.RefillWaiting(t.Context(), "projection", "orders", 100)
	require.NoError(t, err)
	require.Zero(t, waiting, "what is held does not wait for the consumer")
	complete(t, store, "b")
	require.Empty(t, drained(t, store, db, "a"), "another key")
	complete(t, store, "a")
	waiting, err = store.RefillWaiting(t.Context(), "projection", "orders", 4)
	require.NoError(t, err)
	require.Equal(t, 4, waiting, "at most the limit")
	require.Equal(t, []string{"e-1", "e-2", "e-3", "e-4", "e-5", "e-9"}, drained(t, store, db, "a"))
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.inbox_key"))
}

func TestRefilledEventsComeBehindWhatIsMovedAsideAlready(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	park(t, store, keyed("old-1", "a"))
	parkBehind(t, store, keyed("old-2", "a"))
	refill(t, store, 1, inbox.StateBlocked, keyed("e-1", "a"))
	refill(t, store, 2, inbox.StateBlocked, keyed("e-2", "a"))
	require.NoError(t, store.ReleaseRefilled(t.Context(), "projection", "orders"))
	require.Equal(t, []string{"old-1", "old-2", "e-1", "e-2"}, drained(t, store, db, "a"))
}

func TestARefillOfWhatTookEffectLeavesNothingBehind(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	handle(t, store, keyed("e-1", "a"))
	refill(t, store, 1, "", keyed("e-1", "a"))
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.inbox_key"))
	handle(t, store, keyed("e-2", "a"))

	refill(t, store, 3, inbox.StateParked, paid("keyless"))
	handle(t, store, emitted(paid("keyless")))
}
