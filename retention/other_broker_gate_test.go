//go:build gate

package retention_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/retention"
)

func TestOnAnotherBrokerOnlyTheReconciliationIsWaived(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, prefix := range []string{"done", "unread", "unsent", "kafka"} {
		r.written(prefix, 3, 20*day)
	}
	r.sent("done-%")
	r.sent("unread-%")
	r.exec(`update millrace.outbox_receipt_batch
		set kafka_partitions = array_fill(-1, array[cardinality(positions)]), kafka_offsets = array_fill(-1, array[cardinality(positions)])`)
	r.sent("kafka-%")
	r.consumed("mails", "done-%", 20*day)
	r.consumed("mails", "kafka-%", 20*day)
	require.Zero(t, r.clean(retention.Config{}).Rows())

	result := r.clean(retention.Config{OtherBroker: true})
	require.EqualValues(t, 3, result.Deleted["outbox"])
	for _, reason := range []string{retentionrule.KeptNotConsumed, retentionrule.KeptUnsettled, retentionrule.KeptUnreconciled} {
		require.EqualValues(t, 3, result.Kept[reason], reason)
	}
	r.clean(retention.Config{OtherBroker: true})
	require.Zero(t, r.count("select count(*) from millrace.inbox where event_id like 'done-%'"))
	require.EqualValues(t, 3, r.count("select count(*) from millrace.inbox"))
}

func TestAStoppedConsumerKeepsTheRowsOfItsLastMessagesOnABrokerWithoutOffsets(t *testing.T) {
	t.Parallel()
	for name, config := range map[string]retention.Config{"by the settings": {OtherBroker: true}, "by the reconciliation": {}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			if !config.OtherBroker {
				r.exec(`insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan, report, balanced)
					values (gen_random_uuid(), 'done', pg_current_snapshot(), '0/0', millrace.anchor(), now(), '{"broker": "other"}', '{}', true)`)
			}
			handled := func(id, ago string) {
				r.exec(`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, updated_at)
					values ('mails', $1, 'done', 'orders', '', now() - $2::text::interval)`, id, ago)
			}
			handled("earlier", "20 days 2 hours")
			handled("unacknowledged", "20 days 1 minute")
			handled("last", "20 days")
			result := r.clean(config)
			require.EqualValues(t, 1, result.Deleted["inbox"])
			require.EqualValues(t, 2, result.Kept[retentionrule.KeptNotCommitted])

			handled("after its return", "1 day")
			require.EqualValues(t, 2, r.clean(config).Deleted["inbox"])
		})
	}
}
