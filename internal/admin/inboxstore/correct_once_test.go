package inboxstore_test

import (
	"context"
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/admin/outboxstore"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// writesOrders records the topic as a relay does when it first sends to it.
func writesOrders(t *testing.T, db *sql.DB) {
	t.Helper()
	testkit.Exec(t, db, "insert into millrace.outbox_topic (topic, partitions) values ('orders', 1) on conflict do nothing")
}

// correctionOf lets the event die in another consumer, and corrects it there. It returns the correction as "projection" receives it.
func correctionOf(t *testing.T, store *inboxstore.Store, db *sql.DB, original inbox.Event, newID string) inbox.Event {
	t.Helper()
	writesOrders(t, db)
	original.Consumer = "failing-" + newID
	deadLetter(t, store, original)
	c := admintype.Correction{Consumer: original.Consumer, EventID: original.ID, NewID: newID, Payload: paid(newID).Payload}
	_, err := store.Correct(t.Context(), c, operator, false)
	require.NoError(t, err)
	written, err := outboxstore.NewReader(db, "").Show(t.Context(), newID, true)
	require.NoError(t, err)
	e := paid(newID)
	e.Headers = written.Metadata
	return e
}

func skips(t *testing.T, store *inboxstore.Store, e inbox.Event) {
	t.Helper()
	outcome, err := store.Once(t.Context(), e, inbox.Limits{}, func(context.Context, *sql.Tx) error { return errEffect })
	require.NoError(t, err, e.ID)
	require.Equal(t, inbox.Duplicate, outcome)
}

func TestAnEventAndItsCorrectionsTakeEffectOnceTogether(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	correct := func(original inbox.Event, newID string) inbox.Event {
		return correctionOf(t, store, db, original, newID)
	}

	handle(t, store, paid("handled"))
	first := correct(paid("handled"), "handled-1")
	skips(t, store, first)
	skips(t, store, correct(first, "handled-2"))
	states(t, store, map[string]string{"handled": "done", "handled-1": "done", "handled-2": "done"})

	deadLetter(t, store, paid("dead"))
	handle(t, store, correct(paid("dead"), "dead-1"))
	require.ErrorIs(t, store.Replay(t.Context(), "projection", "dead", operator), inbox.ErrNotDead)
	skips(t, store, correct(paid("dead"), "dead-2"))

	handle(t, store, correct(paid("late"), "late-1"))
	skips(t, store, paid("late"))
}

func TestTheCorrectionOfACorrectionReplacesTheFirstEventToo(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	correctTwice := func(id string) (first, second inbox.Event) {
		first = correctionOf(t, store, db, paid(id), id+"-1")
		return first, correctionOf(t, store, db, first, id+"-2")
	}

	first, second := correctTwice("dead")
	deadLetter(t, store, paid("dead"))
	deadLetter(t, store, first)
	handle(t, store, second)
	states(t, store, map[string]string{"dead": "superseded", "dead-1": "superseded"})

	first, second = correctTwice("replayed")
	deadLetter(t, store, first)
	handle(t, store, paid("replayed"))
	skips(t, store, second)

	first, second = correctTwice("late")
	handle(t, store, second)
	skips(t, store, paid("late"))
	skips(t, store, first)

	first, second = correctTwice("unrouted")
	handle(t, store, first)
	testkit.Exec(t, db, "update millrace.inbox set skip = 'open' where consumer = 'projection' and event_id = 'unrouted-1'")
	handle(t, store, second)
}

func TestACorrectionThatFailsLeavesItsOriginalOpen(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	deadLetter(t, store, paid("e"))
	_, err := store.Once(t.Context(), correctionOf(t, store, db, paid("e"), "e-1"), inbox.Limits{}, func(context.Context, *sql.Tx) error { return errEffect })
	require.ErrorIs(t, err, errEffect)
	states(t, store, map[string]string{"e": "dead"})
	handle(t, store, correctionOf(t, store, db, paid("e"), "e-2"))
}

func TestOnlyTheCorrectionOfAHandledEventIsSkipped(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	handle(t, store, paid("e"))

	followUp := paid("follow-up") // its handler has copied the correction's metadata
	followUp.Headers = correctionOf(t, store, db, paid("e"), "e-1").Headers
	followUp.Headers[event.IDKey] = followUp.ID
	handle(t, store, followUp)

	own := paid("own") // a producer uses the header for its own purpose
	own.Headers[event.CorrectsIDKey] = "e"
	handle(t, store, own)

	namesake := paid("e")
	namesake.Payload = []byte("another event with that id")
	handle(t, store, correctionOf(t, store, db, namesake, "e-2"))

	deadLetter(t, store, paid("discarded"))
	_, err := store.Discard(t.Context(), inboxstore.Operation{}, operator)
	require.NoError(t, err)
	handle(t, store, correctionOf(t, store, db, paid("discarded"), "discarded-1"))
	states(t, store, map[string]string{"e": "done", "discarded": "discarded"})
}

func TestACorrectionOnAnotherServicesTopicTakesItsOriginalsPlaceInTheInbox(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	park(t, store, keyed("parked", "k"))
	parkBehind(t, store, keyed("follower", "k"))
	deadLetter(t, store, keyed("dead", "other"))
	deadLetter(t, store, paid("keyless"))
	for _, id := range []string{"parked", "dead", "keyless"} {
		c := admintype.Correction{Consumer: "projection", EventID: id, NewID: "follower", Payload: []byte("good")}
		_, err := store.Correct(t.Context(), c, operator, false)
		require.ErrorContains(t, err, `"follower" already`)
		c.NewID = id + "-1"
		for _, dryRun := range []bool{true, false} {
			corrected, err := store.Correct(t.Context(), c, operator, dryRun)
			require.NoError(t, err)
			require.True(t, corrected.InboxOnly)
		}
		states(t, store, map[string]string{id: "superseded", c.NewID: "parked", "follower": "blocked"})
		stored, err := store.Show(t.Context(), "projection", c.NewID)
		require.NoError(t, err)
		require.Equal(t, []string{"good", id}, []string{string(stored.Payload), stored.Headers[event.CorrectsIDKey]})
	}
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.outbox"))
}
