package retention_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/retention"
)

// declares is the first declaration of a process that runs the consumer on the topic orders.
func (r *rig) declares(consumer string) {
	r.Helper()
	r.exec(`select millrace.declare_consumers(gen_random_uuid(), 'test', jsonb_build_array(jsonb_build_object(
		'consumer', $1::text, 'topic', 'orders', 'types', '{}'::text[], 'others', true, 'starting', true)))`, consumer)
}

func TestAnOwedSkipKeepsItsRowAndItsEvent(t *testing.T) {
	t.Parallel()
	for name, ending := range map[string]string{
		"dismissed":     "update millrace.inbox set skip = 'dismissed'",
		"route removed": "update millrace.inbox_process set types = '{}'",
		"forgotten":     "update millrace.retention_consumer set forgotten_at = now()",
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			r.written("paid", 3, 20*day)
			r.written("viewed", 4, 20*day)
			r.sent("%")
			r.consumed("mail", "%", 20*day)
			r.exec("update millrace.inbox set skip = 'open', unrouted_type = split_part(event_id, '-', 1)")
			r.exec("delete from millrace.outbox where event_id = 'paid-1'") // as if another service had written it
			r.declares("mail")
			r.exec("update millrace.inbox_process set types = '{paid}', others = false, seen_at = now() - interval '15 days'")
			r.reconciled()
			r.clean(retention.Config{})
			require.Equal(t, int64(2+3), r.clean(retention.Config{}).Kept[retentionrule.KeptSkipped])
			const rows = "select (select count(*) from millrace.outbox) + (select count(*) from millrace.inbox)"
			require.Equal(t, int64(2+3), r.count(rows))

			r.exec(ending)
			r.clean(retention.Config{})
			r.clean(retention.Config{})
			require.Zero(t, r.count(rows))
		})
	}
}
