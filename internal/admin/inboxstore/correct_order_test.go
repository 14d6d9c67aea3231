package inboxstore_test

import (
	"database/sql"
	"maps"
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/admin/outboxstore"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

// versioned returns an event of one aggregate, whose id is "v" and its version.
func versioned(version int) inbox.Event {
	e := keyed("v"+strconv.Itoa(version), "k")
	maps.Copy(e.Headers, map[string]string{event.AggregateTypeKey: "price", event.AggregateIDKey: "k", event.AggregateVersionKey: strconv.Itoa(version)})
	return e
}

// correctAs corrects an event in a consumer, and returns the published correction as "projection" receives it.
func correctAs(t *testing.T, store *inboxstore.Store, db *sql.DB, consumer, id, newID string, version int64) (inbox.Event, admintype.Corrected) {
	t.Helper()
	writesOrders(t, db)
	e := keyed(newID, "k")
	corrected, err := store.Correct(t.Context(), admintype.Correction{
		Consumer: consumer, EventID: id, NewID: newID, Payload: e.Payload,
		Version: version,
	}, operator, false)
	require.NoError(t, err)
	written, err := outboxstore.NewReader(db, "").Show(t.Context(), newID, true)
	require.NoError(t, err)
	e.Headers = written.Metadata
	return e, corrected
}

// correctElsewhere returns the correction of an event that another consumer has given up.
func correctElsewhere(t *testing.T, store *inboxstore.Store, db *sql.DB, original inbox.Event, newID string, version int64) inbox.Event {
	t.Helper()
	original.Consumer = "other"
	deadLetter(t, store, original)
	e, _ := correctAs(t, store, db, "other", original.ID, newID, version)
	return e
}

// arrives delivers an event that must wait.
func arrives(t *testing.T, store *inboxstore.Store, e inbox.Event) {
	t.Helper()
	_, err := store.Once(t.Context(), e, inbox.Limits{}, unexpected)
	require.ErrorIs(t, err, inbox.ErrBlocked)
	parkBehind(t, store, e)
}

// drain handles n waiting events, and returns the id and the version of each.
func drain(t *testing.T, store *inboxstore.Store, db *sql.DB, n int) (handled []string) {
	t.Helper()
	_, messages := subscribe(t, db, inbox.SubscriberConfig{PollInterval: tick})
	for range n {
		msg := testkit.Await(t, messages, patience, "no waiting event is delivered")
		row, _ := inbox.ReplayedFromContext(msg.Context())
		e := emitted(keyed(row.EventID, "k"))
		e.Claim, e.Headers = row.Claim, msg.Metadata
		handle(t, store, e)
		handled = append(handled, e.ID+" as "+msg.Metadata[event.AggregateVersionKey])
		msg.Ack()
	}
	return handled
}

func unappliedVersions(t *testing.T, db *sql.DB) string {
	t.Helper()
	return testkit.Scan[string](t, db, "select string_agg(version::text, ' ' order by version) from millrace.inbox_unapplied_version where consumer = 'projection'")
}

func TestACorrectionTakesThePlaceAndTheVersionOfItsWaitingOriginal(t *testing.T) {
	t.Parallel()
	for version, want := range map[int][]string{1: {"c as 1", "v2 as 2", "v3 as 3"}, 2: {"v1 as 1", "c as 2", "v3 as 3"}} {
		for _, consumer := range []string{"projection", "other"} {
			t.Run(want[0]+" for "+consumer, func(t *testing.T) {
				t.Parallel()
				store, db := newStore(t)
				park(t, store, versioned(1))
				parkBehind(t, store, versioned(2), versioned(3))
				var correction inbox.Event
				if original := versioned(version); consumer == "other" {
					correction = correctElsewhere(t, store, db, original, "c", 4)
					arrives(t, store, correction)
				} else {
					var corrected admintype.Corrected
					correction, corrected = correctAs(t, store, db, consumer, original.ID, "c", 4)
					require.False(t, corrected.Overtaken)
				}
				require.Equal(t, "4", correction.Headers[event.AggregateVersionKey], "as it is published")
				skips(t, store, correction)
				require.Equal(testkit.Promise(t), want, drain(t, store, db, 3))
				skips(t, store, correction)
				states(t, store, map[string]string{versioned(version).ID: "superseded"})
				require.Equal(t, "4", unappliedVersions(t, db), "a Sequence must not wait for it")
				handle(t, store, versioned(5))
			})
		}
	}
}

func TestASecondCorrectionTakesThePlaceOfTheFirst(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	park(t, store, versioned(1))
	parkBehind(t, store, versioned(2))
	correctAs(t, store, db, "projection", "v1", "c1", 3)
	correctAs(t, store, db, "projection", "c1", "c2", 4)
	require.Equal(t, []string{"c2 as 1", "v2 as 2"}, drain(t, store, db, 2))
	require.Equal(t, "3 4", unappliedVersions(t, db))
}

func TestACorrectionTakesThePlaceOfAnOriginalThatBlocksNothing(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	_, err := store.Park(t.Context(), versioned(1), failure, 0, inbox.Skip)
	require.NoError(t, err)
	handle(t, store, versioned(2))
	arrives(t, store, correctElsewhere(t, store, db, versioned(1), "c", 3))
	require.Equal(t, []string{"c as 1"}, drain(t, store, db, 1), "a version guard keeps the newer data")
}

func TestACorrectionWaitsWhileAHandlerHasItsOriginal(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	park(t, store, versioned(1))
	_, messages := subscribe(t, db, inbox.SubscriberConfig{PollInterval: tick})
	row, _ := inbox.ReplayedFromContext(testkit.Await(t, messages, patience, "the original is not delivered").Context())

	correction := correctElsewhere(t, store, db, versioned(1), "c", 2)
	_, err := store.ParkBehind(t.Context(), correction)
	require.ErrorIs(t, err, inbox.ErrInfrastructure)

	original := emitted(versioned(1))
	original.Claim = row.Claim
	handle(t, store, original)
	skips(t, store, correction)
}

func TestTheCorrectionOfADeadLetterKeepsItsOwnPlace(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	deadLetter(t, store, versioned(1))
	park(t, store, versioned(2))
	correction, corrected := correctAs(t, store, db, "projection", "v1", "c", 3)
	require.True(t, corrected.Overtaken)
	arrives(t, store, correction)
	require.Equal(t, []string{"v2 as 2", "c as 3"}, drain(t, store, db, 2))
}

func TestACorrectionThatTheConsumerMustDecodeComesFromTheBroker(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic, payload) values ('v1', 'orders', 'encrypted')")
	park(t, store, versioned(1))
	correction, corrected := correctAs(t, store, db, "projection", "v1", "c", 2)
	require.True(t, corrected.Overtaken)
	correction.Payload = []byte("decrypted")
	handle(t, store, correction)
}

func TestAConsumerAndAnOperatorPlaceACorrectionWithTheirOwnPrivileges(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	as := func(purpose migrations.Purpose) *inboxstore.Store {
		store, err := inboxstore.NewStore(testkit.Open(t, "pgx", testkit.As(t, dsn, purpose)), inboxstore.Config{})
		require.NoError(t, err)
		return store
	}
	consumer, operators := as(migrations.Consumer), as(migrations.Operator)
	other := versioned(1)
	other.Consumer = "other"
	park(t, consumer, other)
	park(t, consumer, versioned(1))
	correction, _ := correctAs(t, operators, db, "other", "v1", "c", 2)
	arrives(t, consumer, correction)
	require.Equal(t, []string{"c as 1"}, drain(t, consumer, db, 1))
	require.Equal(t, "2", unappliedVersions(t, db))
}
