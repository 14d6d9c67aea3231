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
