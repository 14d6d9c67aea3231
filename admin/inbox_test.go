package admin_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/admin"
	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestACorrectionIsConfirmedOnlyWithItsPreviewedVersionAndID(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, payload)
		values ('billing', 'a', 'dead', 'orders', '', '{}', 'x')`)
	client, err := admin.New(db, admin.Config{}, nil)
	require.NoError(t, err)
	ctx, by := t.Context(), inbox.By{Actor: "ann", Reason: "why"}
	previewed := admintype.Correction{Consumer: "billing", EventID: "a", Payload: []byte{}}
	preview, err := client.Correct(previewed).Preview(ctx)
	require.NoError(t, err)

	version, id, tombstone := previewed, previewed, previewed
	version.Version, id.NewID, tombstone.Payload = 7, "b", nil
	for _, other := range []admintype.Correction{version, id, tombstone} {
		_, err = client.Correct(other).Apply(ctx, preview.Confirm, by)
		require.ErrorIs(t, err, admin.ErrChanged)
	}
	_, err = client.Correct(previewed).Apply(ctx, preview.Confirm, by)
	require.NoError(t, err)

	_, err = client.Retry(admintype.Selection{Filter: admintype.Filter{State: inbox.StateDead}}).Preview(ctx)
	require.Equal(t, admin.Invalid, admin.KindOf(err))
}
