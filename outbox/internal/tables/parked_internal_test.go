package tables

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

func TestAFailureDoesNotOverwriteAnOperatorsChange(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	insertEvents(t, db, 1)
	r := enterRelay(t, db)
	refused := items(t, db, claimAll(t, r))
	stateAfterFailure := func(asRead *engine.Parked) string {
		refused[0].Parked = asRead
		_, err := quarantine(db, r, refused)
		require.NoError(t, err)
		return testkit.Scan[string](t, db, `select state from millrace.outbox_parked`)
	}
	require.Equal(t, engine.StateQuarantined, stateAfterFailure(nil))

	testkit.Exec(t, db, `update millrace.outbox_parked set state = 'retrying', due_at = now(), revision = 1`)
	require.Equal(t, engine.StateRetrying, stateAfterFailure(&engine.Parked{Revision: 0}))
	require.Equal(t, engine.StateQuarantined, stateAfterFailure(&engine.Parked{Revision: 1}))
}
