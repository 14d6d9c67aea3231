package inboxstore_test

import (
	"context"
	"database/sql"
	"encoding/json"
	"testing"
	"unicode/utf8"

	"github.com/stretchr/testify/require"
	"pgregory.net/rapid"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/admin/outboxstore"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

func contextPublisher(t *testing.T) *outbox.ContextPublisher {
	t.Helper()
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	require.NoError(t, err)
	return publisher
}

// order is a dead letter that came from an outbox.
func order(id string) inbox.Event {
	e := paid(id)
	e.Payload = []byte(`{"amount":"12","lines":[1,2],"who":"x"}`)
	e.Delivery.Key = []byte("region-4711")
	e.Headers = map[string]string{
		event.IDKey: id, event.TypeKey: "order.paid", event.AggregateTypeKey: "order", event.AggregateIDKey: "4711",
		event.AggregateVersionKey: "3", "colour": "red", event.DeliverAtKey: "2020-01-01T00:00:00Z", "_watermill_message_uuid": id,
	}
	return e
}

func TestACorrectionIsANewEventAndClosesTheOriginalInOneTransaction(t *testing.T) {
	t.Parallel()
	forDrivers(t, func(t *testing.T, driver string) {
		migrated, dsn := testkit.MigratedDatabase(t)
		db := testkit.Open(t, driver, dsn)
		store, err := inboxstore.NewStore(db, inboxstore.Config{})
		require.NoError(t, err)
		writesOrders(t, migrated)
		deadLetter(t, store, order("e-1"))
		c := admintype.Correction{
			Consumer: "projection", EventID: "e-1", Payload: []byte(`{"amount":12,"lines":[1,3,4],"new/~":null}`),
			NewID: "e-1-corrected",
		}
		planned, err := store.Correct(t.Context(), c, operator, true)
		require.NoError(t, err)
		differences, err := json.Marshal(planned.Diff.Differences)
		require.NoError(t, err)
		require.JSONEq(t, `[{"path":"/amount","old":"12","new":12},{"path":"/lines/1","old":2,"new":3},{"path":"/lines/2","new":4},
			{"path":"/new~1~0","new":null},{"path":"/who","old":"x"}]`, string(differences))
		d, err := store.Show(t.Context(), "projection", "e-1")
		require.NoError(t, err)
		require.Equal(t, "dead", d.State, "a dry run changes nothing")
		require.EqualValues(t, 3, planned.AggregateVersion)
		require.Zero(t, testkit.Scan[int](t, migrated, "select (select count(*) from millrace.outbox) + (select count(*) from millrace.audit)"))

		corrected, err := store.Correct(t.Context(), c, operator, false)
		require.NoError(t, err)
		require.Equal(t, planned, corrected)
		d, err = store.Show(t.Context(), "projection", "e-1")
		require.NoError(t, err)
		require.Equal(t, []string{"superseded", "e-1-corrected"}, []string{d.State, d.CorrectedBy})

		written, err := outboxstore.NewReader(migrated, "").Show(t.Context(), "e-1-corrected", true)
		require.NoError(t, err)
		require.Equal(t, "orders", written.Topic)
		require.Equal(t, c.Payload, written.Payload)
		require.Equal(t, "region-4711", *written.PartitionKey)
		require.Equal(t, map[string]string{
			event.IDKey: "e-1-corrected", event.CorrectsIDKey: "e-1", event.TypeKey: "order.paid", event.AggregateTypeKey: "order",
			event.AggregateIDKey: "4711", event.AggregateVersionKey: "3", "colour": "red", event.PartitionKeyKey: "region-4711",
		}, withoutDefaults(written.Metadata))
		detail := testkit.Scan[string](t, migrated, "select detail::text from millrace.audit where action = 'inbox.correct' and actor = 'ann'")
		require.Contains(t, detail, "e-1-corrected")
		require.NotContains(t, detail, "lines", "no payload is in the audit")

		_, err = store.Correct(t.Context(), c, operator, false)
		require.ErrorIs(t, err, inboxstore.ErrNotOpen)
		require.ErrorIs(t, store.Replay(t.Context(), "projection", "e-1", operator), inbox.ErrNotDead)
	})
}

func withoutDefaults(metadata map[string]string) map[string]string {
	delete(metadata, event.VersionKey)
	delete(metadata, event.KindKey)
	delete(metadata, header.CorrectionKey)
	return metadata
}

func TestACorrectionThatCannotBePublishedLeavesTheOriginalDead(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	deadLetter(t, store, order("e-1"))
	require.NoError(t, outbox.IndependentTx(t.Context(), db, func(ctx context.Context, tx *sql.Tx) error {
		original := event.New("order.paid", []byte("{}"), event.WithID("e-1"), event.Aggregate("order", "4711", 3))
		return contextPublisher(t).Publish("orders", event.InTx(ctx, original, tx))
	}))
	c := admintype.Correction{Consumer: "projection", EventID: "e-1", Payload: []byte(`{"amount":12}`)}
	for _, dryRun := range []bool{true, false} {
		_, err := store.Correct(t.Context(), c, operator, dryRun)
		require.ErrorIs(t, err, outbox.ErrConflict, "the original has that version")
		require.ErrorContains(t, err, "aggregate order/4711, aggregate_version 3")
	}
	d, err := store.Show(t.Context(), "projection", "e-1")
	require.NoError(t, err)
	require.Equal(t, "dead", d.State)
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.audit"))

	c.Version = 9
	planned, err := store.Correct(t.Context(), c, operator, true)
	require.NoError(t, err)
	require.EqualValues(t, 9, planned.AggregateVersion)
	require.Empty(t, planned.EventID)
	corrected, err := store.Correct(t.Context(), c, operator, false)
	require.NoError(t, err)
	require.Equal(t, planned.AggregateVersion, corrected.AggregateVersion)
	require.Equal(t, 9, testkit.Scan[int](t, db, "select aggregate_version from millrace.outbox where event_id = $1", corrected.EventID))
}

func TestABadCorrectionIsRefused(t *testing.T) {
	t.Parallel()
	store, _ := newStore(t)
	deadLetter(t, store, order("e-1"))
	c := admintype.Correction{Consumer: "projection", EventID: "e-1", Payload: order("e-1").Payload}
	_, err := store.Correct(t.Context(), c, operator, false)
	require.ErrorIs(t, err, inboxstore.ErrUnchanged)
	_, err = store.Correct(t.Context(), c, inbox.By{}, false)
	require.ErrorContains(t, err, "Actor")
	c.NewID, c.Topic, c.Version = "e-1", "no topic", -2
	for _, field := range []string{"NewID", "topic", "Version"} {
		require.ErrorContains(t, c.Validate(), field)
	}
	c = admintype.Correction{Consumer: "projection", EventID: "absent"}
	_, err = store.Correct(t.Context(), c, operator, false)
	require.ErrorIs(t, err, inbox.ErrNotFound)
}

func TestDiffsOfWhatIsNoJSONShowNoContent(t *testing.T) {
	require.Equal(t, admintype.PayloadDiff{OldBytes: 6, NewBytes: 7, FirstByte: 3}, inboxstore.DiffPayloads([]byte("abcdef"), []byte("abcxyz!")))
	require.Equal(t, admintype.PayloadDiff{OldBytes: 1, NewBytes: 2, FirstByte: 1}, inboxstore.DiffPayloads([]byte("a"), []byte("ab")))
	require.Equal(t, admintype.PayloadDiff{FirstByte: -1}, inboxstore.DiffPayloads(nil, []byte{}))
	same := inboxstore.DiffPayloads([]byte(`{"a": 1}`), []byte(`{"a":1}`))
	require.Empty(t, same.Differences)
	require.Equal(t, 5, same.FirstByte)
}

func TestADiffIsEmptyExactlyWhenTheDocumentsAreTheSame(t *testing.T) {
	document := rapid.Custom(func(t *rapid.T) map[string]any {
		return rapid.MapOf(rapid.SampledFrom([]string{"a", "b/c", "~"}), rapid.OneOf(
			rapid.Map(rapid.IntRange(0, 2), func(n int) any { return n }),
			rapid.Map(rapid.SliceOfN(rapid.IntRange(0, 1), 0, 2), func(l []int) any { return l }),
			rapid.Just[any](nil))).Draw(t, "document")
	})
	rapid.Check(t, func(t *rapid.T) {
		a, _ := json.Marshal(document.Draw(t, "a"))
		b, _ := json.Marshal(document.Draw(t, "b"))
		diff := inboxstore.DiffPayloads(a, b)
		if (len(diff.Differences) == 0) != (string(a) == string(b)) { // Marshal sorts names
			t.Fatalf("%s and %s: %v", a, b, diff)
		}
	})
}

func FuzzDiffPayloads(f *testing.F) {
	f.Add([]byte(`{"a":[1]}`), []byte(`{"a":[2,3]}`))
	f.Add([]byte("\xff"), []byte(nil))
	f.Fuzz(func(t *testing.T, a, b []byte) {
		diff := inboxstore.DiffPayloads(a, b)
		require.Equal(t, string(a) == string(b), diff.FirstByte == -1)
		encoded, err := json.Marshal(diff)
		require.NoError(t, err)
		require.True(t, utf8.Valid(encoded))
	})
}
