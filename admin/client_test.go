package admin_test

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/admin"
	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/migrations"
)

func TestNewNamesEveryMistake(t *testing.T) {
	_, err := admin.New(nil, admin.Config{Schema: "a", MaxReplays: -1, Ledger: ledger.Config{Schema: "b"}}, nil)
	for _, field := range []string{"database", "MaxReplays", "Ledger.Schema"} {
		require.ErrorContains(t, err, field)
	}
	require.Equal(t, admin.Invalid, admin.KindOf(err))
}

func TestEventsAreFoundAndErrorsSayTheirKind(t *testing.T) {
	t.Parallel()
	owner, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, owner, `insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, payload)
			values ('billing', 'a', 'dead', 'orders', '', '{}', 'x'), ('billing', 'b', 'dead', 'orders', '', '{}', 'y');
		insert into millrace.outbox (event_id, topic, payload) values ('a', 'orders', 'x');
		insert into millrace.outbox_parked (shard, position, event_id, topic, state, blocks)
			select shard, position, event_id, topic, 'quarantined', false from millrace.outbox`)
	client, err := admin.New(testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Operator)), admin.Config{}, nil)
	require.NoError(t, err)
	ctx, by := t.Context(), inbox.By{Actor: "ann", Reason: "why"}
	a, b, unknown := inbox.Ref{Consumer: "billing", EventID: "a"}, inbox.Ref{Consumer: "billing", EventID: "b"}, inbox.Ref{Consumer: "billing", EventID: "c"}

	page, err := client.Failed(ctx, admintype.Filter{Limit: 1})
	require.NoError(t, err)
	page, err = client.Failed(ctx, admintype.Filter{After: admintype.Cursor{UpdatedAt: page[0].UpdatedAt, Consumer: "billing", EventID: page[0].EventID}})
	require.NoError(t, err)
	require.Equal(t, []any{1, "b"}, []any{len(page), page[0].EventID})
	parked, err := client.Parked(ctx, admintype.ParkedFilter{})
	require.NoError(t, err)
	written, err := client.Written(ctx, parked[0].EventID)
	require.NoError(t, err)
	require.Equal(t, "quarantined x", written.State+" "+string(written.Payload))
	totals, err := client.OutboxTotals(ctx)
	require.NoError(t, err)
	require.EqualValues(t, 1, totals.Events["quarantined"])

	discard := client.Discard(admintype.Selection{Events: []inbox.Ref{unknown, a}})
	preview, err := discard.Preview(ctx)
	require.NoError(t, err)
	require.Equal(t, admin.Partly, admin.KindOf(preview.Unchanged))
	events, err := discard.Apply(ctx, preview.Confirm, by)
	require.Equal(t, admin.Partly, admin.KindOf(err))
	require.Equal(t, []any{admin.NotFound, admin.Kind("")}, []any{admin.KindOf(events[0].Err), admin.KindOf(events[1].Err)})
	steps, err := client.Trace(ctx, "a")
	require.NoError(t, err)
	require.True(t, slices.ContainsFunc(steps, func(s admintype.Step) bool { return s.Actor == "ann" }))

	kindOf := func(_ any, err error) admin.Kind { return admin.KindOf(err) }
	alone := func(ref inbox.Ref) admin.Change[admin.ReplayReport] {
		return client.Replay(admintype.ReplayRequest{Events: []inbox.Ref{ref}, WithoutJob: true})
	}
	require.Equal(t, admin.NotFound, kindOf(client.Trace(ctx, "c")))
	require.Equal(t, admin.NotFound, kindOf(client.Written(ctx, "c")))
	require.Equal(t, admin.NotFound, kindOf(client.ResumeConsumer("billing").Preview(ctx)))
	require.Equal(t, admin.NotFound, kindOf(alone(unknown).Apply(ctx, admin.Any, by)))
	require.Equal(t, admin.Conflict, kindOf(alone(a).Apply(ctx, admin.Any, by)))
	require.Equal(t, admin.Conflict, kindOf(alone(b).Apply(ctx, "", by)), "an empty value confirms nothing")
	require.Equal(t, admin.Invalid, kindOf(client.Failed(ctx, admintype.Filter{State: "done"})))
	require.Equal(t, admin.Invalid, kindOf(client.Refill(admin.RefillRequest{}).Preview(ctx)))
	require.Equal(t, "dead", testkit.Scan[string](t, owner, "select state from millrace.inbox where event_id = 'b'"))
}
