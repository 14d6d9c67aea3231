package inboxstore_test

import (
	"maps"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAPublishedCorrectionHasNoDecryptedMetadata(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	store, err := inboxstore.NewStore(db, inboxstore.Config{})
	require.NoError(t, err)
	writesOrders(t, db)
	e := order("e-1")
	e.Source = &header.Source{Value: e.Payload, Headers: maps.Clone(e.Headers)}
	e.Source.Headers["owner"], e.Source.Headers["sealed_address"] = "\xff", "sealed"
	e.Headers["owner"], e.Headers["address"] = "secret", "secret"
	deadLetter(t, store, e)
	_, err = store.Correct(t.Context(), admintype.Correction{Consumer: e.Consumer, EventID: e.ID, Payload: []byte("{}"), NewID: "e-2"}, operator, false)
	require.NoError(t, err)
	metadata := testkit.Scan[string](t, db, "select metadata from millrace.outbox where event_id = 'e-2'")
	require.NotContains(t, metadata, "secret")
	for _, entry := range []string{`"owner": "base64:/w=="`, `"sealed_address": "sealed"`, `"colour": "red"`, `"corrects_event_id": "e-1"`} {
		require.Contains(t, metadata, entry)
	}
}

func TestAPublishedCorrectionLacksAHeaderThatDescribesTheOldPayload(t *testing.T) {
	t.Parallel()
	store, db := newStore(t)
	writesOrders(t, db)
	e := order("e-1")
	e.Source = &header.Source{Value: []byte("compressed"), Headers: maps.Clone(e.Headers)}
	e.Source.Headers["encoding"], e.Headers[header.ReceivedKey] = "gzip", e.ID
	deadLetter(t, store, e)
	_, err := store.Correct(t.Context(), admintype.Correction{Consumer: e.Consumer, EventID: e.ID, Payload: []byte("{}"), NewID: "e-2"}, operator, false)
	require.NoError(t, err)
	metadata := testkit.Scan[string](t, db, "select metadata from millrace.outbox where event_id = 'e-2'")
	require.NotContains(t, metadata, "gzip")
	require.Contains(t, metadata, `"colour": "red"`)
}

func TestTheRecordTellsWhetherAnOriginalThatTheOutboxLacksWasDecoded(t *testing.T) {
	t.Parallel()
	for name, decoded := range map[string]bool{"decoded": true, "unchanged": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			store, db := newStore(t)
			e := versioned(1)
			e.Source = &header.Source{Value: e.Payload, Headers: e.Headers}
			if decoded {
				e.Source.Value = []byte("encrypted")
			}
			park(t, store, e)
			_, corrected := correctAs(t, store, db, e.Consumer, e.ID, "c", 2)
			require.Equal(t, decoded, corrected.Overtaken)
			isStored := testkit.Scan[bool](t, db, "select exists (select from millrace.inbox where event_id = 'c')")
			require.Equal(t, !decoded, isStored, "a stored correction passes no Unmarshaler")
		})
	}
}
