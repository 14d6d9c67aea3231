//go:build gate

package retention_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/retention"
)

func TestAnEventGoesWithItsReceiptOnceAllRulesLetIt(t *testing.T) {
	for _, driver := range []string{"postgres", "pgx"} {
		t.Run(driver, func(t *testing.T) {
			r := newRig(t)
			through := testkit.PgBouncer(t, r.dsn)
			if driver == "pgx" {
				through += "&default_query_exec_mode=exec"
			} else {
				through += "&binary_parameters=yes"
			}
			r.db = testkit.Open(t, driver, through)
			r.written("old", 3000, 20*day)
			r.sent("%")
			r.consumed("projection", "%", 20*day)
			r.written("young", 50, day)
			r.sent("%")
			r.consumed("projection", "young%", day)
			r.reconciled()
			config := retention.Config{BatchSize: 500}
			planned, err := r.cleaner(config).PlanAsOf(t.Context(), time.Time{})
			require.NoError(t, err)
			require.EqualValues(t, 3000, planned.Deleted["outbox"])
			require.EqualValues(t, 3050, r.count("select count(*) from millrace.outbox"))
			result := r.clean(config)
			require.EqualValues(t, 3000, result.Deleted["outbox"])
			require.EqualValues(t, 3000, result.Deleted["outbox_receipt"])
			require.EqualValues(t, 3000, result.Kept[retentionrule.KeptEvent])
			require.EqualValues(t, 3000, r.clean(config).Deleted["inbox"], "they are the evidence until their events are gone")
			require.EqualValues(t, 50, result.Kept[retentionrule.KeptTooYoung])
			require.EqualValues(t, 50, r.count("select count(*) from millrace.outbox where event_id like 'young%'"))
			receipts, events := r.unpaired()
			require.Zero(t, receipts, "receipts without their event")
			require.Zero(t, events, "events without their receipt would be sent again")
			require.EqualValues(t, 77, r.count("select judged_below from millrace.outbox_cleaned where topic = 'orders' and kafka_partition = 0"))
			require.EqualValues(t, 1, r.count("select count(*) from millrace.ledger_control where cleaned_until between clock_timestamp() - interval '15 days' and clock_timestamp() - interval '13 days'"))
		})
	}
}

func TestWhatIsNotProvenStays(t *testing.T) {
	finished := func(r *rig) {
		r.sent("%")
		r.consumed("projection", "%", 20*day)
		r.reconciled()
	}
	for name, c := range map[string]struct {
		reason string
		given  func(r *rig)
	}{
		"it is too young": {retentionrule.KeptTooYoung, func(r *rig) {
			r.exec("update millrace.outbox set created_at = clock_timestamp() - interval '13 days' where event_id = 'e-7'")
			finished(r)
		}},
		"it was not sent": {retentionrule.KeptUnsettled, func(r *rig) {
			r.sent("e-1%")
			r.sent("e-2%")
			r.consumed("projection", "%", 20*day)
			r.reconciled()
			r.exec("delete from millrace.outbox where event_id not like 'e-1%' and event_id not like 'e-2%' and event_id <> 'e-7'")
		}},
		"it is quarantined, though it has a receipt": {retentionrule.KeptUnsettled, func(r *rig) {
			finished(r)
			r.exec(`insert into millrace.outbox_parked (shard, position, event_id, topic, state, blocks) select shard, position, event_id, topic, 'quarantined', false from millrace.outbox where event_id = 'e-7'`)
		}},
		"it was published again a short while ago": {retentionrule.KeptTooYoung, func(r *rig) {
			finished(r)
			r.exec(`insert into millrace.ledger_repair (id, run_id, state, actor, reason, per_second) values ('00000000-0000-0000-0000-000000000001', gen_random_uuid(), 'done', 'a', 'b', 1)`)
			r.exec(`insert into millrace.ledger_resend (repair_id, n, event_id, shard, position, found_at, result, sent_at, xid)
				select '00000000-0000-0000-0000-000000000001', 1, event_id, shard, position, now(), 'sent', clock_timestamp(), pg_current_xact_id() from millrace.outbox where event_id = 'e-7'`)
		}},
		"no reconciliation has seen it": {retentionrule.KeptUnreconciled, func(r *rig) {
			r.exec("delete from millrace.outbox where event_id = 'e-7'")
			finished(r)
			r.written("e7", 1, 20*day)
			r.sent("%")
			r.consumed("projection", "e7-1", 20*day)
		}},
		"its receipt came after the reconciliation": {retentionrule.KeptUnreconciled, func(r *rig) {
			r.sent("e-1%")
			r.consumed("projection", "%", 20*day)
			r.reconciled()
			r.exec("delete from millrace.outbox where event_id not like 'e-1%' and event_id <> 'e-7'")
			r.sent("%")
		}},
		"a reconciliation found something about it": {retentionrule.KeptFlagged, func(r *rig) {
			r.sent("%")
			r.consumed("projection", "%", 20*day)
			r.found(r.reconciled(), "e-7")
		}},
		"a later reconciliation did not look at it any more": {retentionrule.KeptFlagged, func(r *rig) {
			r.sent("%")
			r.consumed("projection", "%", 20*day)
			r.found(r.reconciled(), "e-7")
			r.exec("update millrace.ledger_run set events_since = clock_timestamp() - interval '16 days' where id = $1", r.reconciled())
		}},
		"only a reconciliation of another incarnation of the database has looked at it": {retentionrule.KeptUnreconciled, func(r *rig) {
			r.exec("update millrace.outbox set created_at = created_at - interval '5 days' where event_id = 'e-7'")
			finished(r)
			r.exec("update millrace.ledger_run set anchor = 'another', snapshot = '4000000000:4000000000:'")
			r.exec("update millrace.ledger_run set events_since = clock_timestamp() - interval '22 days' where id = $1", r.reconciled())
		}},
		"a consumer has not seen it": {retentionrule.KeptNotConsumed, func(r *rig) {
			finished(r)
			r.consumed("mails", "e-1%", 20*day)
			r.exec("delete from millrace.outbox where event_id not like 'e-1%' and event_id <> 'e-7'")
		}},
		"a consumer has it as a dead letter": {retentionrule.KeptNotConsumed, func(r *rig) {
			finished(r)
			r.exec("update millrace.inbox set state = 'dead', headers = '{}' where event_id = 'e-7'")
		}},
	} {
		t.Run(name, func(t *testing.T) {
			r := newRig(t)
			r.written("e", 30, 20*day)
			c.given(r)
			for range 2 { // what is kept is kept again
				result := r.clean(retention.Config{BatchSize: 4})
				require.EqualValues(t, 1, result.Kept[c.reason], result.Kept)
			}
			require.EqualValues(t, 1, r.count("select count(*) from millrace.outbox where event_id in ('e-7', 'e7-1')"))
			require.EqualValues(t, 1, r.count("select count(*) from millrace.outbox"), "all others go")
		})
	}
}

// PostgreSQL makes no JSON document of so much.
func TestAnEventTooLargeForTheArchiveKeepsNoOtherFromGoing(t *testing.T) {
	r := newRig(t)
	r.written("e", 3, 100*day)
	r.exec(`update millrace.outbox set payload = convert_to(repeat('x', 140000000), 'UTF8') where event_id = 'e-2'`)
	r.exec(`insert into millrace.outbox_parked (shard, position, event_id, topic, state, blocks, stage, error_class, updated_at)
		select shard, position, event_id, topic, 'discarded', false, 'publish', 'too_large', clock_timestamp() - interval '95 days' from millrace.outbox where event_id = 'e-2'`)
	r.exec(`insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
		select shard, position >> 10, array[position], array[0], array[position], array[1], 1 from millrace.outbox where event_id <> 'e-2'`)
	r.reconciled()
	result, err := r.cleaner(retention.Config{Archive: t.TempDir()}).Clean(t.Context())
	require.NoError(t, err)
	require.GreaterOrEqual(t, result.Deleted["outbox"], int64(2))
}

func TestItWorksBehindAPooler(t *testing.T) {
	r := newRig(t)
	r.db = testkit.Open(t, "pgx", testkit.PgBouncer(t, r.dsn)+"&default_query_exec_mode=exec")
	r.provable(500)
	archive := t.TempDir()
	require.EqualValues(t, 500, r.clean(retention.Config{BatchSize: 50, Archive: archive}).Deleted["outbox"])
	restored, err := retention.Restore(t.Context(), r.db, retention.RestoreConfig{Archive: archive}, operator)
	require.NoError(t, err)
	require.EqualValues(t, 500, restored.Rows)
}
