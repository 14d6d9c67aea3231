package retention_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/retention"
)

func TestWithoutAProofOfThisDatabaseNothingGoes(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 10, 20*day)
	r.sent("%")
	require.EqualValues(t, 10, r.clean(retention.Config{}).Kept[retentionrule.KeptUnreconciled])
	id := r.reconciled()
	r.exec("update millrace.ledger_run set anchor = 'another' where id = $1", id)
	require.EqualValues(t, 10, r.clean(retention.Config{}).Kept[retentionrule.KeptUnreconciled])
	r.exec("update millrace.ledger_run set anchor = millrace.anchor(), state = 'failed', report = null, balanced = null where id = $1", id)
	require.EqualValues(t, 10, r.clean(retention.Config{}).Kept[retentionrule.KeptUnreconciled])
	r.reconciled()
	require.EqualValues(t, 10, r.clean(retention.Config{}).Deleted["outbox"])
}

func TestReceiptsOfOtherEventsSurviveInTheSameRow(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.exec(`insert into millrace.outbox (event_id, topic, partition_key, created_at)
		select 'e-' || g, 'orders', 'one key', clock_timestamp() - case when g % 2 = 0 then interval '20 days' else interval '1 day' end from generate_series(1, 20) g`)
	r.sent("%")
	r.exec("update millrace.outbox_receipt_batch set sent_at = sent_at - interval '1 hour'") // as it was
	r.reconciled()
	before := r.count("select sum(kafka_offset) from millrace.outbox_receipt r join millrace.outbox o using (shard, position) where o.created_at > clock_timestamp() - interval '2 days'")
	require.EqualValues(t, 1, r.count("select count(*) from millrace.outbox_receipt_batch"))
	require.EqualValues(t, 10, r.clean(retention.Config{}).Deleted["outbox_receipt"])
	receipts, events := r.unpaired()
	require.Zero(t, receipts+events)
	require.Equal(t, before, r.count("select sum(kafka_offset) from millrace.outbox_receipt"))
	require.EqualValues(t, 10, r.count("select count(*) from millrace.outbox_receipt where kafka_offset = position and kafka_partition = 0 and attempts = 1"))
}

func TestEventsWaitForAConsumerWhoseRowsAreAllGoneUntilItIsForgotten(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("a", 5, 20*day)
	r.sent("%")
	r.consumed("projection", "%", 20*day)
	r.consumed("mails", "%", 20*day)
	r.reconciled()
	r.clean(retention.Config{})
	require.EqualValues(t, 10, r.clean(retention.Config{}).Deleted["inbox"])
	r.written("b", 5, 20*day) // mails is away
	r.sent("%")
	r.consumed("projection", "b%", 20*day)
	r.reconciled()
	require.EqualValues(t, 5, r.clean(retention.Config{}).Kept[retentionrule.KeptNotConsumed])
	_, err := r.cleaner(retention.Config{}).Forget(t.Context(), "nobody", "", operator, false)
	require.ErrorIs(t, err, retentionrule.ErrNoConsumer)
	topics, err := r.cleaner(retention.Config{}).Forget(t.Context(), "mails", "orders", operator, true)
	require.NoError(t, err)
	require.Equal(t, 1, topics)
	require.EqualValues(t, 5, r.clean(retention.Config{}).Kept[retentionrule.KeptNotConsumed], "a dry run changes nothing")
	topics, err = r.cleaner(retention.Config{}).Forget(t.Context(), "mails", "orders", operator, false)
	require.NoError(t, err)
	require.Equal(t, 1, topics)
	r.exec("update millrace.retention_consumer set forgotten_at = clock_timestamp() - interval '18 days' where forgotten_at is not null")
	r.consumed("mails", "b-1", 0) // it comes back
	r.written("c", 5, 16*day)
	r.sent("%")
	r.consumed("projection", "c%", 16*day)
	r.reconciled()
	result := r.clean(retention.Config{})
	require.EqualValues(t, 5, result.Deleted["outbox"], "of what was sent before it was forgotten nothing waits for it")
	require.EqualValues(t, 5, result.Kept[retentionrule.KeptNotConsumed], "of what was sent since then all does")
	require.EqualValues(t, 5, r.count("select count(*) from millrace.outbox where event_id like 'c%'"))
	_, err = r.cleaner(retention.Config{}).Forget(t.Context(), "mails", "", operator, false)
	require.NoError(t, err)
	require.EqualValues(t, 5, r.clean(retention.Config{}).Deleted["outbox"])
	require.EqualValues(t, 2, r.count("select count(*) from millrace.audit where action = 'retention.forget' and reason = 'a test'"))
}
