//go:build gate

package cli_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestAnOperatorCountsRefillsAndTracesHandledEvents(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, event_type, payload) values ('kept', 'orders', 'placed', '{}');
		insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
		select shard, 0, array[position], '{0}', '{0}', '{1}', 1 from millrace.outbox;
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, attempts, updated_at)
		select 'billing', id, 'done', 'orders', '', attempts, at::timestamptz
		  from (values ('deleted', 1, '2020-01-01Z'), ('kept', 1, '2020-01-03Z'), ('mark', 0, '2020-01-03Z')) e(id, attempts, at)`)
	do := operate(t, testkit.As(t, dsn, migrations.Operator))
	refill := func(flags ...string) []string {
		return append([]string{"reconcile", "refill", "--consumer", "billing", "--topic", "orders", "--reason", "a bug"}, flags...)
	}
	for why, flags := range map[string][]string{
		"--until: Until is required": {"--handled"},
		"must be a fixed time":       {"--handled", "--until", "2h"},
		"must end in the past":       {"--handled", "--until", "2999-01-01"},
		"is not before":              {"--handled", "--since", "2020-01-05", "--until", "2020-01-04"},
		"needs Handled":              {"--until", "2020-01-04"},
		"--event: EventIDs selects":  {"--event", "kept"},
		"cannot be combined":         {"--handled", "--skipped", "--until", "2020-01-04"},
	} {
		require.Contains(t, do(2, append(refill(flags...), "--yes")...).stderr, why)
	}

	period := refill("--handled", "--since", "2020-01-02", "--until", "2020-01-04")
	plan := do(0, append(period, "--dry-run")...)
	require.Regexp(t, `(?s)events to handle again +1\b.*marks of adopt, left out +1\b`, plan.stdout)
	require.Regexp(t, `(?s)recorded call.*Later events.*version guard.*by position.*is sent again`, plan.stderr)
	require.Contains(t, plan.stdout, "from 2020-01-02T00:00:00Z to before 2020-01-04T00:00:00Z")
	require.Contains(t, do(5, append(period, "--event", "kept", "--event", "mistyped", "--yes")...).stderr, `["mistyped"]`)
	require.Regexp(t, `(?s)outside the period: \["deleted"\].*Nothing to add`, do(0, append(period, "--event", "deleted", "--yes")...).stderr)
	do(6, append(period, "--confirm", "2")...)
	do(0, append(period, "--confirm", "1:DIGEST")...)
	require.Contains(t, do(0, append(period, "--yes")...).stderr, "Nothing to add")
	require.Regexp(t, `(?s)2020-01-03.* done +billing.* refilled +billing.*to be handled again.* parked `, do(0, "event", "trace", "kept").stdout)
	require.NotContains(t, do(0, "dlq", "show", "kept", "--json").stdout, "millrace_handled_again")
	require.Equal(t, "2020-01-04T00:00:00Z", testkit.Scan[string](t, db, "select detail ->> 'until' from millrace.audit where action = 'ledger.refill'"))

	require.Contains(t, do(4, refill("--handled", "--until", "2020-01-04", "--yes")...).stderr, "1 handled events of the period were not found")
}
