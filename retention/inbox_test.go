package retention_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/retention"
)

// row adds a row of the inbox.
func (r *rig) row(id, state string, age time.Duration, offset any) {
	r.Helper()
	r.exec(`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, due_at, kafka_partition, kafka_offset, updated_at)
		values ('projection', $1, $2, 'orders', '', '{}', case when $2 = 'parked' then clock_timestamp() end, case when $4::bigint is not null then 3 end, $4::bigint,
		        clock_timestamp() - $3::bigint * interval '1 millisecond')`, id, state, age.Milliseconds(), offset)
}

func TestOnlyRowsOutsideTheWindowThatAreFinalGo(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for _, state := range []string{"done", "discarded", "superseded", "dead", "parked", "blocked"} {
		r.row("old-"+state, state, 15*day, nil)
		r.row("young-"+state, state, 13*day, nil)
	}
	planned, err := r.cleaner(retention.Config{}).PlanAsOf(t.Context(), time.Time{})
	require.NoError(t, err)
	require.EqualValues(t, 3, planned.Rows())
	for _, batch := range []int{1, 100} {
		result := r.clean(retention.Config{BatchSize: batch})
		require.EqualValues(t, 3, result.Kept[retentionrule.KeptNotFinal])
	}
	require.EqualValues(t, 9, r.count("select count(*) from millrace.inbox"))
	require.EqualValues(t, 3, r.count("select count(*) from millrace.inbox where event_id in ('old-dead', 'old-parked', 'old-blocked')"))
}

func TestARowStaysWhileItsUUIDHasARowOnAnotherTopic(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	second := header.TopicID("passed-on", "payments")
	r.row("alone", "done", 15*day, nil)
	r.row("passed-on", "done", 15*day, nil)
	r.row(second, "done", day, nil)
	r.exec("update millrace.inbox set topic = 'payments' where event_id = $1", second)
	require.EqualValues(t, 1, r.clean(retention.Config{}).Deleted["inbox"])
	require.EqualValues(t, 1, r.count("select count(*) from millrace.inbox where event_id = 'passed-on'"))

	r.exec("delete from millrace.inbox where event_id = $1", second)
	require.EqualValues(t, 1, r.clean(retention.Config{}).Deleted["inbox"])
}

func TestARowStaysWhileItsRecordMayComeAgain(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.row("below", "done", 15*day, 9)
	r.row("at", "done", 15*day, 10)
	r.row("above", "done", 15*day, 11)
	r.row("nowhere", "done", 15*day, nil)
	committed := map[int32]int64{}
	var failure error
	config := retention.Config{Committed: func(_ context.Context, consumer, topic string) (map[int32]int64, error) {
		require.Equal(t, []string{"projection", "orders"}, []string{consumer, topic})
		return committed, failure
	}}
	failure = errors.New("the broker is away")
	_, err := r.cleaner(config).Clean(t.Context())
	require.ErrorIs(t, err, failure)
	require.EqualValues(t, 4, r.count("select count(*) from millrace.inbox"))
	failure = nil
	require.EqualValues(t, 3, r.clean(config).Kept[retentionrule.KeptNotCommitted], "a partition that is not named")
	committed[3] = 10
	require.EqualValues(t, 1, r.clean(config).Deleted["inbox"])
	require.EqualValues(t, 2, r.count("select count(*) from millrace.inbox where event_id in ('at', 'above')"))
	committed[3] = 12
	require.EqualValues(t, 2, r.clean(config).Deleted["inbox"])
}

func TestRowsOfALongForgottenConsumerNeedNoCommit(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.row("old", "done", 30*day, 7)
	r.exec("update millrace.inbox set created_at = updated_at")
	config := retention.Config{Committed: func(context.Context, string, string) (map[int32]int64, error) { return map[int32]int64{3: 0}, nil }}
	_, err := r.cleaner(config).Forget(t.Context(), "projection", "", operator, false)
	require.NoError(t, err)
	require.EqualValues(t, 1, r.clean(config).Kept[retentionrule.KeptNotCommitted], "it may still be running")
	r.exec("update millrace.retention_consumer set forgotten_at = forgotten_at - interval '15 days'")
	require.EqualValues(t, 1, r.clean(config).Deleted["inbox"])
}

// The topic's retention is increased while the cleaner runs.
func TestNoRowGoesOnceItsTopicKeepsRecordsForLongerThanTheWindow(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.row("old", "done", 15*day, nil)
	r.exec("insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, updated_at) values ('other', 'old', 'done', 'short', '', clock_timestamp() - interval '15 days')")
	kept, asked := map[string]time.Duration{"orders": 7 * day, "short": day}, 0
	cleaner := r.cleaner(retention.Config{Retained: func(_ context.Context, topic string) (time.Duration, error) {
		asked++
		return kept[topic], nil
	}})
	kept["orders"] = 14 * day
	result, err := cleaner.Clean(t.Context())
	require.ErrorIs(t, err, retention.ErrWindow)
	require.ErrorContains(t, err, "topic orders")
	require.EqualValues(t, 1, result.Deleted["inbox"], "of the other topic")
	require.EqualValues(t, 1, r.count("select count(*) from millrace.inbox where event_id = 'old' and topic = 'orders'"))
	kept["orders"] = retention.Forever
	_, err = cleaner.Clean(t.Context())
	require.ErrorIs(t, err, retentionrule.ErrUnlimited)
	kept["orders"] = 7 * day
	result, err = cleaner.Clean(t.Context())
	require.NoError(t, err)
	require.EqualValues(t, 1, result.Deleted["inbox"])
	require.Greater(t, asked, 3)
}

func TestARowStaysAsEvidenceWhileItsEventIsThere(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 3, 20*day)
	r.consumed("projection", "%", 20*day)
	require.EqualValues(t, 3, r.clean(retention.Config{}).Kept[retentionrule.KeptEvent])
	require.EqualValues(t, 1, r.count("select count(*) from millrace.ledger_control where cleaned_until is null and consumed_until is null"))
	r.sent("%")
	// Where events are never deleted, reconciliations do not count on rows that are gone.
	require.EqualValues(t, 3, r.clean(retention.Config{Outbox: retention.Forever, Findings: retention.Forever}).Deleted["inbox"])
	require.EqualValues(t, 1, r.count("select count(*) from millrace.ledger_control where cleaned_until is null and consumed_until < clock_timestamp() - interval '13 days'"))
}

func TestPurgeDeletesOnlyWhatTookEffectLongAgo(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	for i := range 25 {
		r.row("old-"+string(rune('a'+i)), "done", 20*day, nil)
	}
	r.row("old-dead", "dead", 20*day, nil)
	r.row("old-discarded", "discarded", 20*day, nil)
	r.row("young", "done", day, nil)
	r.written("in-outbox", 1, 20*day)
	r.consumed("projection", "in-outbox-1", 20*day)
	r.exec("insert into millrace.inbox_duplicate (consumer, event_id, kind, topic) values ('projection', 'old-d', 'duplicate', 'orders'), ('projection', 'young', 'duplicate', 'orders')")

	cleaner := r.cleaner(retention.Config{BatchSize: 7})
	config := retention.PurgeConfig{OlderThan: 15 * day, DryRun: true}
	counted, err := cleaner.PurgeInbox(t.Context(), config, inbox.By{})
	require.NoError(t, err)
	require.Equal(t, []int64{25, 1, 1}, []int64{counted.Rows, counted.Duplicates, counted.Kept[retentionrule.KeptEvent]})
	config.DryRun = false
	purged, err := cleaner.PurgeInbox(t.Context(), config, operator)
	require.NoError(t, err)
	require.Equal(t, []int64{25, 1}, []int64{purged.Rows, purged.Duplicates})
	require.EqualValues(t, 4, r.count("select count(*) from millrace.inbox"))
	require.EqualValues(t, 1, r.count("select count(*) from millrace.inbox_duplicate"))
	require.EqualValues(t, 1, r.count("select count(*) from millrace.audit where action = 'inbox.purge' and reason = $1", operator.Reason))

	config.OlderThan = time.Minute
	_, err = cleaner.PurgeInbox(t.Context(), config, operator)
	require.ErrorIs(t, err, retention.ErrDedupWindow)
	config.Override = true
	purged, err = cleaner.PurgeInbox(t.Context(), config, operator)
	require.NoError(t, err)
	require.EqualValues(t, 2, purged.Rows, "that of an event in the outbox, too")
	_, err = cleaner.PurgeInbox(t.Context(), retention.PurgeConfig{}, inbox.By{})
	for _, field := range []string{"OlderThan", "Actor"} {
		require.ErrorContains(t, err, field)
	}
}

func TestARowStaysWhileItsDuplicateMayBeUnread(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.row("older than any duplicate", "done", 17*day, 1)
	r.row("read", "done", 15*day, 2)
	r.row("refilled", "done", 15*day, nil)
	since, failure := time.Now().Add(-2*day), errors.New("the broker is away")
	config := retention.Config{
		Committed:   func(context.Context, string, string) (map[int32]int64, error) { return map[int32]int64{3: 5}, nil },
		UnreadSince: func(context.Context, string, map[int32]int64) (time.Time, error) { return since, failure },
	}
	result, err := r.cleaner(config).Clean(t.Context())
	require.ErrorIs(t, err, failure)
	require.Zero(t, result.Rows())

	failure = nil
	result = r.clean(config)
	require.Equal(t, []int64{1, 2}, []int64{result.Deleted["inbox"], result.Kept[retentionrule.KeptNotCommitted]})
	for override, rows := range map[bool]int64{false: 0, true: 2} {
		purged, err := r.cleaner(config).PurgeInbox(t.Context(), retention.PurgeConfig{OlderThan: 14 * day, Override: override, DryRun: true}, operator)
		require.NoError(t, err)
		require.Equal(t, rows, purged.Rows)
	}
	since = time.Time{}
	require.EqualValues(t, 2, r.clean(config).Deleted["inbox"])
}
