//go:build gate

package move_test

import (
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/examples/move"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

func TestPendingRowsMoveOnceAndInOrder(t *testing.T) {
	db := testkit.Migrated(t)
	testkit.Exec(t, db, `create table old_outbox as
		select n as position, 'e' || n as id, 'orders' as topic, 'paid' as type, 'k' as key, 'x'::bytea as payload, case n when 1 then now() end as sent_at
		from generate_series(3, 1, -1) n`)
	refusing, err := outbox.NewContextPublisher(outbox.PublisherConfig{MaxRecordBytes: 1}, nil)
	require.NoError(t, err)
	publisher, err := outbox.NewContextPublisher(outbox.PublisherConfig{}, nil)
	require.NoError(t, err)

	for range 2 {
		require.ErrorIs(t, move.Transfer(t.Context(), db, refusing), event.ErrInvalid)
		require.NoError(t, move.Transfer(t.Context(), db, publisher))
	}
	require.ErrorIs(t, move.Transfer(t.Context(), db, publisher), sql.ErrNoRows)
	moved := testkit.Scan[string](t, db, "select string_agg(event_id || partition_key, ' ' order by position) from millrace.outbox")
	require.Equal(testkit.Promise(t), "e2k e3k", moved)
}
