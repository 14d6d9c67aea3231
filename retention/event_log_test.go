package retention_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/admin/retire"
	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/retention"
)

func TestPurgesStopOneWindowBeforeTheCursor(t *testing.T) {
	t.Parallel()
	r := newLogRig(t)
	for i, prefix := range []string{"old", "repeated", "unread"} {
		age := time.Duration(50-10*i) * day
		r.logged(prefix, age)
		r.consumed("mails", prefix+"-%", age-time.Second)
	}
	r.cursor("mails", 4)
	config := retention.Config{Outbox: retention.Forever}
	result := r.clean(config)
	require.EqualValues(testkit.Promise(t), 2, result.Deleted["inbox"])
	require.EqualValues(t, 4, result.Kept[retentionrule.KeptNotCommitted])

	purged, err := r.cleaner(config).PurgeInbox(t.Context(), retention.PurgeConfig{OlderThan: time.Hour, Override: true}, operator)
	require.NoError(t, err)
	require.EqualValues(testkit.Promise(t), 2, purged.Rows, "an override gives up only the window")

	_, err = r.cleaner(config).Forget(t.Context(), "mails", "", operator, false)
	require.NoError(t, err)
	require.Zero(t, r.clean(config).Rows())
	r.exec("update millrace.retention_consumer set forgotten_at = forgotten_at - interval '15 days'")
	require.Zero(testkit.Promise(t), r.clean(config).Deleted["inbox"], "the consumer may return to its cursor")
	r.exec("delete from millrace.outbox")
	require.EqualValues(t, 2, r.clean(config).Deleted["inbox"])
	require.EqualValues(t, 4, r.count("select next from millrace.inbox_cursor"))
}

func TestRetentionDoesNotOvertakeANewCursor(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	r := newLogRig(t)
	r.logged("a", 20*day)
	r.reconciled()
	r.exec("insert into millrace.inbox_subscription (consumer, topic, new_at) values ('mails', 'orders', now())")
	creating, err := r.db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	testkit.Exec(t, creating, "insert into millrace.inbox_cursor (consumer, topic) values ('audit', 'orders')")
	result, err := r.cleaner(retention.Config{LockTimeout: 20 * time.Millisecond}).Clean(t.Context())
	require.NoError(t, errors.Join(err, creating.Rollback()))
	require.Zero(testkit.Promise(t), result.Rows(), "while a cursor is being created")

	r.cursor("mails", 0)
	require.EqualValues(testkit.Promise(t), 2, r.clean(retention.Config{}).Kept[retentionrule.KeptNotConsumed])
}

func TestPoisonMessagesOfTheLogStayUntilTheyAreFinishedOrGivenUp(t *testing.T) {
	t.Parallel()
	r := newLogRig(t)
	for _, prefix := range []string{"read", "skipped", "unread", "requeued", "dlq:mails:a", "ordinary"} {
		r.logged(prefix, 20*day)
	}
	const mark = "update millrace.outbox set metadata = jsonb_build_object('topic_poisoned', $1::text) where event_id ~ $2"
	r.exec(mark, "payments", "read|skipped|dlq")
	r.exec(mark, "orders", "requeued")
	limited := r.withRole()
	pass := func(deleted, kept int64) {
		t.Helper()
		r.reconciled()
		result := limited.clean(retention.Config{})
		require.Equal(testkit.Promise(t), []int64{deleted, kept}, []int64{result.Deleted["outbox"], result.Kept[retentionrule.KeptPoisoned]})
	}
	pass(2, 6) // without a consumer, only the records of dead letters go

	r.consumed("tool", "read-%", day)
	r.consumed("tool", "skipped-%", day)
	r.exec("update millrace.inbox set skip = 'open', unrouted_type = 'a' where event_id like 'skipped-%'")
	_, err := r.cleaner(retention.Config{}).Forget(t.Context(), "tool", "", operator, false)
	require.NoError(t, err)
	pass(6, 4)

	r.exec("update millrace.outbox_carrier set broker = 'outside', log_closed_at = now() - interval '19 days'")
	r.written("kafka", 1, 18*day)
	r.exec(mark, "payments", "kafka")
	r.sent("kafka-%")
	pass(1, 4)

	topics := retire.Operator{DB: limited.db}
	_, err = topics.ForgetTopic(t.Context(), "orders", retire.ForgetTopicConfig{}, operator)
	require.ErrorIs(t, err, retire.ErrTopicInUse)
	_, err = topics.ForgetTopic(t.Context(), "orders", retire.ForgetTopicConfig{Override: true}, operator)
	require.NoError(t, err)
	pass(4, 0)
}

func TestEventsOfTheLogStayWhileTheirTopicHasNoConsumer(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	pass := func(r *rig, deleted, kept int64) {
		t.Helper()
		r.reconciled()
		result := r.withRole().clean(retention.Config{})
		require.Equal(testkit.Promise(t), []int64{deleted, kept}, []int64{result.Deleted["outbox"], result.Kept[retentionrule.KeptUnread]})
	}
	r := newLogRig(t)
	r.logged("a", 30*day)
	r.logged("dlq:mails:a", 30*day)
	pass(r, 2, 2)

	r.cursor("mails", 4)
	r.consumed("mails", "a-%", day)
	pass(r, 2, 0)

	_, err := r.cleaner(retention.Config{}).Forget(t.Context(), "mails", "", operator, false)
	require.NoError(t, err)
	r.exec("delete from millrace.inbox; update millrace.retention_consumer set forgotten_at = now() - interval '25 days'")
	r.logged("before", 26*day)
	r.logged("after", 24*day)
	pass(r, 2, 2)

	r.exec("update millrace.outbox_carrier set broker = 'outside', log_closed_at = now() - interval '19 days'")
	r.written("kafka", 1, 18*day)
	r.sent("kafka-%")
	pass(r, 1, 2)

	listened := newLogRig(t)
	listened.logged("a", 30*day)
	topics := retire.Operator{DB: listened.db}
	_, err = topics.ForgetTopic(t.Context(), "orders", retire.ForgetTopicConfig{}, operator)
	require.ErrorIs(t, err, retire.ErrTopicInUse)
	_, err = topics.ForgetTopic(t.Context(), "orders", retire.ForgetTopicConfig{Override: true}, operator)
	require.NoError(t, err)
	listened.exec("update millrace.retention_topic set retired_at = now() - interval '25 days'")
	listened.logged("later", 20*day)
	pass(listened, 4, 0)
}

func newLogRig(t *testing.T) *rig {
	t.Helper()
	r := newRig(t)
	r.exec("select millrace.require_broker('postgres')")
	return r
}

// logged adds a log row with two sent events.
func (r *rig) logged(prefix string, age time.Duration) {
	r.Helper()
	r.written(prefix, 2, age)
	r.sent(prefix + "-%")
	r.exec(`insert into millrace.outbox_log (topic, first, events, bytes, event_ids, at, written_until)
		select 'orders', millrace.log_end('orders'), 2, 14, array_agg(event_id order by position), max(created_at), max(created_at)
		  from millrace.outbox where event_id like $1`, prefix+"-%")
}

func (r *rig) cursor(consumer string, next int) {
	r.Helper()
	r.exec("insert into millrace.inbox_cursor (consumer, topic, next) values ($1, 'orders', $2)", consumer, next)
}

// withRole returns the rig with only the privileges of retention.
func (r *rig) withRole() *rig {
	r.Helper()
	dsn := testkit.As(r, r.dsn, migrations.Retention)
	return &rig{r.T, testkit.Open(r, "postgres", dsn), dsn}
}
