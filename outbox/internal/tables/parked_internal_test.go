package tables

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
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

// The relay searches again only when this read tells it to. So an event must be either returned or announced.
func TestAnEventThatBecomesDueDuringTheSearchIsAnnounced(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	insertEvents(t, db, 1)
	r := enterRelay(t, db)
	parked := items(t, db, claimAll(t, r))
	_, err := quarantine(db, r, parked)
	require.NoError(t, err)
	testkit.Exec(t, db, `update millrace.outbox_parked set state = 'retrying', due_at = to_timestamp(1.5);
		create sequence seconds;
		create or replace function millrace.clock() returns timestamptz language sql volatile as $$ select to_timestamp(nextval('seconds')) $$`)
	read := func() ([]*engine.Item, time.Duration) {
		due, next, err := NewParker(db, postgres.DefaultSchema, "test", r.Anchor).
			ReadDue(t.Context(), []int64{int64(parked[0].Event.Shard)}, []string{}, engine.Room{Rows: 10, Bytes: 1 << 20}, engine.Memory{}, 0)
		require.NoError(t, err)
		return due, next
	}
	due, next := read()
	require.Empty(t, due)
	require.Equal(t, 500*time.Millisecond, next)
	due, next = read()
	require.Len(t, due, 1)
	require.Negative(t, next)
}
