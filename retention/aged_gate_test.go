//go:build gate

package retention_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/retention"
)

func TestEachTableHasAnAgeOfItsOwn(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	ago := func(d time.Duration) time.Time { return time.Now().Add(-d) }
	for i := range 20 {
		at := ago(400*day - time.Duration(i)*21*day) // from 400 to 1 day
		r.exec("insert into millrace.audit (actor, action, subject, reason, at) values ('a', 'b', 'c', 'd', $1)", at)
		r.exec("insert into millrace.inbox_duplicate (consumer, event_id, kind, topic, at) values ('c', 'e', 'duplicate', 'orders', $1)", at)
	}
	require.EqualValues(t, 20-2, r.count("select count(*) from millrace.audit where at > $1", ago(365*day)))
	result := r.clean(retention.Config{BatchSize: 1})
	require.EqualValues(t, 2, result.Deleted["audit"])
	require.EqualValues(t, 19, result.Deleted["inbox_duplicate"])
	require.EqualValues(t, 18, r.count("select count(*) from millrace.audit"))
	kept := retention.Config{Audit: retention.Forever, InboxDuplicates: retention.Forever}
	require.Zero(t, r.clean(kept).Rows())
	planned, err := r.cleaner(retention.Config{Audit: 30 * day, BatchSize: 4}).PlanAsOf(t.Context(), time.Time{})
	require.NoError(t, err)
	require.EqualValues(t, 16, planned.Deleted["audit"])
	require.EqualValues(t, 18, r.count("select count(*) from millrace.audit"))
}

func TestReplaysGoWhenTheyAreDone(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.exec(`insert into millrace.replay (id, state, filter, actor, reason, per_second, max_error_ratio, updated_at)
		select ('00000000-0000-0000-0000-00000000000' || n)::uuid, state, '{}', 'a', 'b', 1, 1, clock_timestamp() - interval '100 days'
		  from (values (1, 'done'), (2, 'done'), (3, 'stopped'), (4, 'running')) v(n, state)`)
	r.exec("insert into millrace.replay_event (replay_id, n, consumer, event_id, deaths) select id, n, 'c', n, 1 from millrace.replay, generate_series(1, 10) n")
	result := r.clean(retention.Config{BatchSize: 3})
	require.EqualValues(t, 2, result.Deleted["replay"])
	require.EqualValues(t, 2, r.count("select count(*) from millrace.replay"))
	require.EqualValues(t, 20, r.count("select count(*) from millrace.replay_event"))
}

func TestAnExternalEffectStaysWhileItsEventMayBeHandledAgain(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.exec(`insert into millrace.external_effect (consumer, event_id, step, idempotency_key, state, begun_at, done_at)
		select 'projection', v.id, 's', 'k', v.state, at, case when v.state = 'done' then at end
		  from (values ('finished', 'done', 40), ('dead', 'done', 40), ('unknown', 'begun', 40), ('young', 'done', 20)) v(id, state, days),
		       lateral (select clock_timestamp() - days * interval '1 day' as at) t`)
	r.row("dead", "dead", 40*day, nil)
	result := r.clean(retention.Config{BatchSize: 1})
	require.EqualValues(t, 1, result.Deleted["external_effect"])
	require.EqualValues(t, 3, r.count("select count(*) from millrace.external_effect where event_id <> 'finished'"))
	require.EqualValues(t, 2+1, result.Kept[retentionrule.KeptNotFinal], "and the dead letter")
}

func TestTheProofAndWhatIsOpenStay(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 1, 200*day) // never sent
	var runs []string
	for range 4 {
		runs = append(runs, r.reconciled())
	}
	r.found(runs[1], "e-1")
	r.exec("insert into millrace.ledger_seen (run_id, block, bits) select $1::uuid, n, decode(repeat('00', 1024), 'hex') from generate_series(1, 10) n", runs[0])
	r.exec("insert into millrace.ledger_finding (run_id, kind, subject) select $1::uuid, 'k', n::text from generate_series(1, 10) n", runs[0])
	r.exec("update millrace.ledger_run set created_at = clock_timestamp() - interval '100 days'")
	result := r.clean(retention.Config{BatchSize: 3})
	require.EqualValues(t, 2, result.Deleted["ledger_run"])
	require.EqualValues(t, 2, r.count("select count(*) from millrace.ledger_run where id in ($1, $2)", runs[1], runs[3]))
	require.Zero(t, r.count("select count(*) from millrace.ledger_seen"))
}

func TestARepairStaysAsLongAsItsEvents(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 1, 100*day)
	r.exec("insert into millrace.ledger_repair (id, run_id, state, actor, reason, per_second, updated_at) values ('00000000-0000-0000-0000-000000000001', gen_random_uuid(), 'done', 'a', 'b', 1, clock_timestamp() - interval '100 days')")
	r.exec(`insert into millrace.ledger_resend (repair_id, n, event_id, shard, position, found_at)
		select '00000000-0000-0000-0000-000000000001', n, event_id || n, shard, position + n - 1, now() from millrace.outbox, generate_series(1, 5) n`)
	require.Zero(t, r.clean(retention.Config{}).Rows())
	r.exec("delete from millrace.outbox")
	require.EqualValues(t, 1, r.clean(retention.Config{BatchSize: 2}).Deleted["ledger_repair"])
	require.Zero(t, r.count("select count(*) from millrace.ledger_resend"))
}
