//go:build gate

package retention_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/retention"
)

// running is a reconciliation in progress whose floor has an age.
func (r *rig) running(floor time.Duration) {
	r.Helper()
	r.exec(`insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan, lease_until, floor)
		values (gen_random_uuid(), 'running', pg_current_snapshot(), '0/0', millrace.anchor(), now(), '{}', now() + interval '1 hour',
		        now() - $1::bigint * interval '1 millisecond')`, floor.Milliseconds())
}

func TestRowsBelowTheFloorOfARunningReconciliationAreDeleted(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("below", 5, 30*day)
	r.consumed("projection", "below%", 30*day)
	r.written("above", 3, 20*day)
	r.consumed("projection", "above%", 20*day)
	r.row("foreign", "done", 20*day, nil)
	r.sent("%")
	r.reconciled()
	r.running(25 * day)
	for _, table := range []string{"outbox", "inbox"} {
		result, err := r.cleaner(retention.Config{}).Clean(t.Context())
		require.NoError(t, err)
		require.EqualValues(t, 5, result.Deleted[table])
		require.Equal(t, "a reconciliation is running", result.Stopped)
	}
	require.EqualValues(t, 3, r.count("select count(*) from millrace.outbox"))
	require.EqualValues(t, 4, r.count("select count(*) from millrace.inbox"))
	require.EqualValues(t, 1, r.count("select count(*) from millrace.ledger_control, millrace.ledger_run where cleaned_until = floor"))

	result, err := r.cleaner(retention.Config{Outbox: retention.Forever}).Clean(t.Context())
	require.NoError(t, err)
	require.NotEmpty(t, result.Stopped)
	require.Zero(t, result.Rows(), "the run counts on the inbox rows of events that stay")
}

func TestDeletingDuringAReconciliationLeavesARecreatedPartitionUnchecked(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.provable(5)
	r.exec(`update millrace.ledger_run set plan = plan || report`)
	r.running(day)
	r.exec(`update millrace.ledger_run set plan = '{"topics":[{"topic":"orders","partition":0,"end":3}]}' where state = 'running'`)
	last := r.count("select max(kafka_offset) from millrace.outbox_receipt")
	require.EqualValues(t, 5, r.clean(retention.Config{}).Deleted["outbox"])
	require.Zero(t, r.count("select count(*) from millrace.outbox_cleaned where judged_below > 0"))
	require.Equal(t, last+1, r.count("select coalesce(max(judged_ever), 0) from millrace.outbox_cleaned"), "inbox rows below it are no findings")
}

func TestAKeptEventNeitherSlowsDeletingNorMakesAPassReadAllYoungEvents(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("unsent", 1, 21*day)
	r.written("e", 6000, 20*day)
	r.sent("e%")
	r.reconciled()
	r.written("young", 6000, day)
	statements := 0
	config := retention.Config{OnProgress: func(int64) { statements++ }, Inbox: retention.Forever}
	require.EqualValues(t, 6000, r.clean(config).Deleted["outbox"])
	deleting := statements
	statements = 0
	kept := r.clean(config).Kept
	require.EqualValues(t, 1, kept[retentionrule.KeptUnsettled])
	require.LessOrEqual(t, kept[retentionrule.KeptTooYoung], int64(2000))
	require.LessOrEqual(t, deleting-statements, 4, "one range has all events after the first page")
}
