package admin_test

import (
	"testing"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/admin"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

const orderID = "3f2a9c1e-0000-4000-8000-000000000001"

// shopClient has an order in a paused topic, another producer's dead letter, and a timer.
func shopClient(t *testing.T) *admin.Client {
	t.Helper()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, aggregate_type, aggregate_id, aggregate_version, tenant, partition_key, metadata)
			values ('`+orderID+`', 'orders', 'order', '4711', 1, 'acme', 'its-key', '{"correlation_id": "cart-1", "millrace_uuid": "logged"}');
		insert into millrace.outbox (event_id, topic) values ('4711ab', 'mails');
		insert into millrace.outbox_pause (topic, actor, reason) values ('orders', 'bob', 'a move');
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers)
			values ('billing', 'foreign', 'dead', 'payments', '', '{"millrace_uuid": "theirs"}');
		insert into millrace.outbox_timer (topic, event_type, key, event_id, due_at) values ('carts', 'timeout', 'cart-7', 'timer-event', '2040-01-01Z')`)
	client, err := admin.New(testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Operator)), admin.Config{}, nil)
	require.NoError(t, err)
	return client
}

func TestFindTakesWhatTheConsoleTakes(t *testing.T) {
	t.Parallel()
	client, order := shopClient(t), admin.Found{EventIDs: []string{orderID}}
	for text, want := range map[string]admin.Found{
		orderID: order, " 4711 ": order, "order/4711": order, "its-key": order, "acme": order, "cart-1": order, "logged": order,
		"3F2A":   {EventIDs: []string{orderID}, ByStart: true},
		"theirs": {EventIDs: []string{"foreign"}},
		"cart-7": {EventIDs: []string{"timer-event"}},
		"absent": {},
	} {
		found, err := client.Find(t.Context(), text)
		require.NoError(t, err, text)
		assert.Equal(t, want, found, text)
	}
	for _, text := range []string{" ", "\x00"} {
		_, err := client.Find(t.Context(), text)
		assert.Equal(t, admin.Invalid, admin.KindOf(err))
	}
}

func TestTraceKnowsTimersAndWhyAnEventWaits(t *testing.T) {
	t.Parallel()
	client := shopClient(t)
	for text, named := range map[string]string{orderID: "", orderID[:8]: orderID, "logged": orderID} {
		steps, err := client.Trace(t.Context(), text)
		require.NoError(t, err, text)
		require.Len(t, steps, 3, "it also waits for a relay")
		assert.Equal(t, []string{"written", named, "waits"}, []string{steps[0].What, steps[0].EventID, steps[1].What})
		assert.Contains(t, steps[1].Why, "paused by bob: a move")
	}
	steps, err := client.Trace(t.Context(), "timer-event")
	require.NoError(t, err)
	require.Len(t, steps, 1)
	assert.Equal(t, []any{"timer", "waiting", 2040}, []any{steps[0].Source, steps[0].What, steps[0].At.UTC().Year()})

	_, err = client.Trace(t.Context(), "4711")
	assert.Equal(t, admin.NotFound, admin.KindOf(err), "only a UUID has a short form")
	assert.ErrorContains(t, err, "4711ab")
}
