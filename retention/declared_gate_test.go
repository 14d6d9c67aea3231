//go:build gate

package retention_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/admin/retire"
	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/retention"
)

// begins stores the offset from which a consumer reads partition 0, as a subscriber does.
func (r *rig) begins(consumer, topicID string, offset int) {
	r.Helper()
	r.exec(`insert into millrace.inbox_offset (consumer, topic, kafka_partition, topic_id, next_offset) values ($1, 'orders', 0, $2, $3)
		on conflict (consumer, topic, kafka_partition) do update set topic_id = excluded.topic_id, next_offset = excluded.next_offset`, consumer, topicID, offset)
}

func TestWhichEventsWaitForAConsumerWithoutRows(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		history func(*rig)
		waiting int64 // of ten events at the offsets 1 to 10
	}{
		"it has not begun":         {func(r *rig) { r.declares("search") }, 10},
		"it began in their middle": {func(r *rig) { r.declares("search"); r.begins("search", "a", 7) }, 4},
		"they were sent after it declared itself": {func(r *rig) {
			r.declares("search")
			r.begins("search", "a", 11)
			r.exec("update millrace.inbox_subscription set new_at = new_at - interval '30 days'")
			r.declares("search")
		}, 10},
		"its offsets were lost": {func(r *rig) {
			r.declares("search")
			r.begins("search", "a", 3)
			r.exec("delete from millrace.inbox_offset")
			r.begins("search", "a", 11)
		}, 8},
		"its topic was recreated": {func(r *rig) { r.declares("search"); r.begins("search", "a", 3); r.begins("search", "b", 11) }, 8},
		"it has a dead letter from before its start": {func(r *rig) {
			r.declares("search")
			r.begins("search", "a", 11)
			r.exec(`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers) values ('search', 'e-2', 'dead', 'orders', '', '{}')`)
		}, 1},
		"an older program has run it": {func(r *rig) { r.begins("search", "a", 11); r.declares("search") }, 10},
		"only a cleaner remembers it": {func(r *rig) {
			r.exec("insert into millrace.retention_consumer (consumer, topic) values ('search', 'orders')")
			r.declares("search")
			r.begins("search", "a", 11)
		}, 10},
		"an older program has it paused": {func(r *rig) {
			r.begins("search", "a", 0)
			r.exec("insert into millrace.inbox_pause (consumer, actor, reason) values ('search', 'ann', 'why')")
		}, 10},
		"it is only the name of a group": {func(r *rig) { r.begins("group", "a", 0) }, 0},
		"another broker has sent them": {func(r *rig) {
			r.exec("update millrace.outbox_receipt_batch set kafka_offsets = array_fill(-1, array[cardinality(positions)])")
			r.declares("search")
		}, 0},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			r := newRig(t)
			r.written("e", 10, 20*day)
			r.sent("e-%")
			c.history(r)
			r.reconciled()
			result := r.clean(retention.Config{})
			require.Equal(t, c.waiting, result.Kept[retentionrule.KeptNotConsumed])
			require.Equal(t, 10-c.waiting, result.Deleted["outbox"])
		})
	}
}

func TestAForgottenConsumerReturnsWhenAProcessStartsWithIt(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.declares("search")
	_, err := r.cleaner(retention.Config{}).Forget(t.Context(), "search", "", operator, false)
	require.NoError(t, err)
	r.exec("update millrace.retention_consumer set forgotten_at = forgotten_at - interval '25 days'")
	r.written("before", 3, 30*day)
	r.sent("before-%")
	r.written("after", 4, 20*day)
	r.exec("update millrace.inbox_subscription set new_at = null")
	r.sent("after-%")
	r.reconciled()
	plan, err := r.cleaner(retention.Config{}).PlanAsOf(t.Context(), time.Time{})
	require.NoError(t, err)
	require.EqualValues(t, 7, plan.Deleted["outbox"])

	r.declares("search")
	require.EqualValues(t, 3, r.clean(retention.Config{}).Deleted["outbox"])
}

func TestARetiredTopicReleasesOnlyTheEventsThatWereSentBefore(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("handled", 5, 20*day)
	r.written("waiting", 3, 20*day)
	r.sent("%")
	r.written("unsent", 2, 20*day)
	r.consumed("mail", "handled-%", 20*day)
	r.found(r.reconciled(), "handled-1")
	r.exec("update millrace.ledger_finding set topic = 'orders'")
	noOffsets := func(context.Context, string, string) (map[int32]int64, error) { return map[int32]int64{}, nil } // Kafka has deleted them
	config := retention.Config{BatchSize: 4, Committed: noOffsets}

	counted, err := retire.Operator{DB: r.db, PageSize: config.BatchSize}.ForgetTopic(t.Context(), "orders", retire.ForgetTopicConfig{}, operator)
	require.ErrorIs(t, err, retire.ErrTopicInUse)
	require.Equal(t, retire.ForgottenTopic{Events: 10, Unsent: 2, Unconsumed: 3}, counted)
	_, err = retire.Operator{DB: r.db, PageSize: config.BatchSize}.ForgetTopic(t.Context(), "orders", retire.ForgetTopicConfig{Override: true}, operator)
	require.NoError(t, err)
	require.EqualValues(t, 8, r.clean(config).Deleted["outbox"])
	require.EqualValues(t, 5, r.clean(config).Deleted["inbox"])

	r.sent("unsent-%")
	r.exec("update millrace.outbox_receipt_batch set sent_at = clock_timestamp()")
	r.reconciled()
	require.EqualValues(t, 2, r.clean(config).Kept[retentionrule.KeptNotConsumed])
}
