package inboxstore_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// refillHandled refills the events in their order, for the whole past.
func refillHandled(t *testing.T, store *inboxstore.Store, db *sql.DB, hold time.Duration, events ...inbox.Event) (added int) {
	t.Helper()
	places := make([]int64, len(events))
	for i := range places {
		places[i] = int64(i)
	}
	now := testkit.Scan[time.Time](t, db, "select millrace.clock()")
	added, err := store.Refill(t.Context(), inboxstore.Batch{Consumer: "projection", Topic: "orders", Events: events, Places: places, Hold: hold, Handled: true, Until: now})
	require.NoError(t, err)
	return added
}

func TestHandledEventsWithoutAKeyAreHeldInOrderAndAPurgedOneStaysOut(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	handle(t, store, paid("first"))
	handle(t, store, paid("second"))
	require.Equal(t, 2, refillHandled(t, store, db, time.Hour, paid("purged"), paid("first"), paid("second")))
	require.Equal(t, []string{"first parked", "second blocked"},
		testkit.Column[string](t, db, "select event_id || ' ' || state from millrace.inbox order by sequence"))
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.inbox where due_at <= millrace.clock()"))
}

func TestOnlyARefillMarksAnEventAsHandledAgain(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	refilled, parked := keyed("refilled", "a"), keyed("parked", "b")
	refilled.Headers[event.UUIDKey], parked.Headers["millrace_handled_again"] = "own", "true"
	handle(t, store, refilled)
	refillHandled(t, store, db, 0, refilled)
	park(t, store, parked)
	_, messages := subscribe(t, db, inbox.SubscriberConfig{Parallelism: 2})
	for range 2 {
		msg := testkit.Receive(t, messages)
		mark, _ := inbox.ReplayedFromContext(msg.Context())
		require.Equal(t, mark.EventID == refilled.ID, mark.Again, mark.EventID)
		if mark.Again {
			require.Equal(t, "own", msg.UUID)
			require.Equal(t, refilled.Headers, map[string]string(msg.Metadata))
			require.True(t, inbox.ClaimOf(msg.Context()).Attempted, "it must never become a skip")
		}
		msg.Ack()
	}
}

func TestAnEventWithoutAKeyWaitsForARefillAndForNoOtherFailure(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	failAgain := func(id string) {
		outcome, err := store.ParkAgain(t.Context(), emitted(paid(id)), failure, time.Hour)
		require.NoError(t, err)
		require.Equal(t, inbox.Parked, outcome)
	}
	park(t, store, paid("ordinary"))
	handle(t, store, paid("old"))
	refillHandled(t, store, db, 0, paid("old"))
	failAgain("old")

	_, err := store.Once(t.Context(), paid("new"), inbox.Limits{}, nothing)
	require.ErrorIs(t, err, inbox.ErrBlocked)
	outcomes, err := store.OnceAll(t.Context(), []inbox.Event{paid("new")}, inbox.Limits{}, func(context.Context, *sql.Tx, []int) error { return nil })
	require.ErrorIs(t, err, inbox.ErrBlocked)
	require.Equal(t, []inbox.Outcome{inbox.Blocked}, outcomes)
	parkBehind(t, store, paid("new"), paid("newer"))
	handle(t, store, keyed("with a key", "a"))

	old := emitted(paid("old"))
	old.Claim++
	handle(t, store, old)
	failAgain("new")
	handle(t, store, emitted(paid("newer")))
	handle(t, store, paid("newest"))
}
