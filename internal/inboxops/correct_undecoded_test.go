package inboxops_test

import (
	"maps"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/inboxops"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAPublishedCorrectionHasNoDecryptedMetadata(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	store, err := inboxops.NewStore(db, inboxops.Config{})
	require.NoError(t, err)
	writesOrders(t, db)
	e := order("e-1")
	e.Source = &header.Source{Value: e.Payload, Headers: maps.Clone(e.Headers)}
	e.Source.Headers["owner"], e.Source.Headers["sealed_address"] = "\xff", "sealed"
	e.Headers["owner"], e.Headers["address"] = "secret", "secret"
	bury(t, store, e)
	_, err = store.Correct(t.Context(), inboxops.Correction{Consumer: e.Consumer, EventID: e.ID, Payload: []byte("{}"), NewID: "e-2"}, contextPublisher(t), operator)
	require.NoError(t, err)
	metadata := testkit.Scan[string](t, db, "select metadata from millrace.outbox where event_id = 'e-2'")
	require.NotContains(t, metadata, "secret")
	for _, entry := range []string{`"owner": "base64:/w=="`, `"sealed_address": "sealed"`, `"colour": "red"`, `"corrects_event_id": "e-1"`} {
		require.Contains(t, metadata, entry)
	}
}
