package outbox_test

import (
	"encoding/json"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

// The public Operator copies its arguments and results field by field, so the compiler would not notice a forgotten one.
func TestThePublicOperatorReportsWhatTheCommandsOperatorDoes(t *testing.T) {
	t.Parallel()
	ctx, db := t.Context(), testkit.Migrated(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key) select 'e' || n, 'orders', n from generate_series(1, 3) n`)
	testkit.Exec(t, db, `insert into millrace.outbox_parked (shard, position, event_id, topic, partition_key, state, blocks)
		select shard, position, event_id, topic, partition_key, 'blocked', true from millrace.outbox where event_id <> 'e3'`)
	public, err := outbox.NewOperator(db, outbox.OperatorConfig{Actor: "ann"})
	require.NoError(t, err)
	inner := newOperator(t, db, "ann")
	same := func(want, got any) {
		t.Helper()
		a, err := json.Marshal(want)
		require.NoError(t, err)
		b, err := json.Marshal(got)
		require.NoError(t, err)
		require.JSONEq(t, string(a), string(b))
	}

	edit := outbox.Edit{Topic: "other"}
	changes, err := public.Edit(ctx, edit, outbox.Operation{Matching: outbox.ParkedFilter{Key: "1"}, Reason: "r", DryRun: true})
	require.NoError(t, err)
	want, err := inner.Edit(ctx, outboxdb.Edit(edit), outboxdb.Operation{EventIDs: []string{"e1"}, Reason: "r"})
	require.NoError(t, err)
	require.NotEmpty(t, want[0].Differences, "the dry run has changed nothing")
	same(want, changes)
	changes, err = public.Edit(ctx, edit, outbox.Operation{EventIDs: []string{"e3"}, Reason: "r"})
	require.NoError(t, err)
	require.ErrorIs(t, changes[0].Err, outbox.ErrNotParked)
	_, err = public.Edit(ctx, edit, outbox.Operation{Expect: new(int), Reason: "r"})
	require.ErrorIs(t, err, outbox.ErrUnexpectedCount)

	require.NoError(t, public.Pause(ctx, outbox.Pause{Topic: "orders"}, false))
	totals, err := public.Stats(ctx)
	require.NoError(t, err)
	wanted, err := inner.Stats(ctx)
	require.NoError(t, err)
	require.Len(t, totals.Oldest, len(wanted.Oldest))
	totals.Oldest, totals.OldestPending = wanted.Oldest, wanted.OldestPending // they grow
	same(wanted, totals)
}
