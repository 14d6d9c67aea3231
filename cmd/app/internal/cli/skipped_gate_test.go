//go:build gate

package cli_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestAnOperatorSeesRefillsAndDismissesSkippedEvents(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, event_type, payload) values ('kept', 'orders', 'refunded', '{}');
		insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
		select shard, 0, array[position], '{0}', '{0}', '{1}', 1 from millrace.outbox;
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, attempts, skip, unrouted_type)
		select 'billing', id, 'done', 'orders', '', 0, 'open', type from (values ('kept', 'refunded'), ('deleted', 'refunded'), ('other', 'viewed')) e(id, type);
		select millrace.declare_consumers(gen_random_uuid(), 'test', '[
		  {"consumer": "billing", "topic": "orders", "types": ["refunded"], "others": false, "starting": true},
		  {"consumer": "search", "topic": "orders", "types": [], "others": true, "starting": true}]')`)
	operator := testkit.As(t, dsn, migrations.Operator)
	do := operate(t, operator)
	which := []string{"--consumer", "billing", "--topic", "orders", "--reason", "a deploy"}
	doctor := func() string {
		return run(t, command(t, millrace, []string{"MILLRACE_DATABASE_URL=" + operator, "MILLRACE_BROKER=other"}, "doctor", "--for", "operator", "--json")).stdout
	}

	require.Regexp(t, `skipped +billing +no route for type "refunded"\s+inbox +awaiting +search`, do(0, "event", "trace", "kept").stdout)
	require.Regexp(t, `skipped: refunded +2\s+of these, skipped: viewed +1`, do(0, "inbox", "stats").stdout)
	require.Contains(t, doctor(), `consumer billing has skipped 2 events of type \"refunded\"`)
	require.NotContains(t, doctor(), "viewed", "it is skipped on purpose")

	var refill struct{ Refilled, Unavailable int }
	do(4, append([]string{"reconcile", "refill", "--skipped", "--yes", "--json"}, which...)...).document(t, &refill)
	require.Equal(t, []int{1, 1}, []int{refill.Refilled, refill.Unavailable})
	require.Equal(t, "parked", testkit.Scan[string](t, db, "select state from millrace.inbox where event_id = 'kept' and skip is null"))

	dismiss := append([]string{"inbox", "dismiss", "--type", "refunded"}, which...)
	do(2, dismiss...)
	do(0, append(dismiss, "--dry-run")...)
	do(6, append(dismiss, "--confirm", "2")...)
	do(0, append(dismiss, "--confirm", "1:DIGEST")...)
	do(5, append(dismiss, "--yes")...)
	require.Equal(t, []string{"other"}, testkit.Column[string](t, db, "select event_id from millrace.inbox where skip = 'open'"))
	require.Equal(t, 1, testkit.Scan[int](t, db, "select count(*) from millrace.audit where action = 'inbox.dismiss'"))
	require.Contains(t, do(0, "event", "trace", "deleted").stdout, "dismissed by an operator")
	require.NotContains(t, doctor(), "refill --skipped")
}

func TestDeadLetterCommandsTakeNoSkipForAnEffect(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, aggregate_type, aggregate_id, aggregate_version, partition_key)
		values ('v1', 'orders', 'order', '7', 1, '7'), ('v2', 'orders', 'order', '7', 2, '7');
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, deaths) values ('billing', 'v1', 'dead', 'orders', '', '{}', 1);
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, skip, unrouted_type)
		values ('audit', 'v1', 'done', 'orders', '', 'open', 'paid'), ('billing', 'v2', 'done', 'orders', '', 'dismissed', 'viewed')`)
	do := operate(t, testkit.As(t, dsn, migrations.Operator))
	require.Regexp(t, `consumer +billing`, do(0, "dlq", "show", "v1").stdout)
	require.Regexp(t, `state +skipped`, do(0, "dlq", "show", "v2").stdout)
	var shown struct{ State, Skip string }
	do(0, "dlq", "show", "v2", "--json").document(t, &shown)
	require.Equal(t, []string{"done", "dismissed"}, []string{shown.State, shown.Skip})

	require.NotContains(t, do(0, "dlq", "replay", "v1", "--dry-run").stdout, "took effect")
	testkit.Exec(t, db, "update millrace.inbox set skip = null where event_id = 'v2'")
	require.Contains(t, do(0, "dlq", "replay", "v1", "--dry-run").stdout, "took effect")
}

func TestForgetTopicRefusesATopicInUse(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic) values ('unsent', 'orders')")
	do := operate(t, testkit.As(t, dsn, migrations.Retention))
	const retired = "select count(*) from millrace.retention_topic"
	do(2, "retention", "forget-topic", "orders")
	do(5, "retention", "forget-topic", "odrers", "--reason", "retired")
	require.Contains(t, do(6, "retention", "forget-topic", "orders", "--reason", "retired").stderr, "1 events are unsent")
	do(0, "retention", "forget-topic", "orders", "--override", "--dry-run")
	require.Zero(t, testkit.Scan[int](t, db, retired))
	do(0, "retention", "forget-topic", "orders", "--override", "--reason", "retired")
	require.Equal(t, 1, testkit.Scan[int](t, db, retired))
}
