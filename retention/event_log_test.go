package retention_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/retention"
)

func TestLogRowsFollowTheirEvents(t *testing.T) {
	t.Parallel()
	r := newLogRig(t)
	for _, prefix := range []string{"a", "dead", "reused", "d", "newest"} {
		r.logged(prefix, 20*day)
	}
	r.consumed("mails", "%", 20*day)
	r.exec("delete from millrace.inbox where event_id = 'dead-2'")
	r.cursor("mails", 10)
	limited := r.withRole()
	config := retention.Config{BatchSize: 1}
	require.Zero(t, limited.clean(config).Rows(), "events wait for a reconciliation")
	r.reconciled()
	require.EqualValues(t, 9, limited.clean(config).Deleted["outbox"])
	r.written("reused", 1, 0)

	planned, err := limited.cleaner(config).Plan(t.Context())
	require.NoError(t, err)
	require.EqualValues(t, 3, planned.Deleted["outbox_log"])
	require.Equal(t, planned.Deleted, limited.clean(config).Deleted)
	require.Equal(t, []string{"dead-1", ""}, testkit.Column[string](t, r.db, "select event_ids[1] from millrace.outbox_log order by first"))
}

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
	require.EqualValues(t, 4, result.Kept[retention.KeptNotCommitted])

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
	require.EqualValues(testkit.Promise(t), 2, r.clean(retention.Config{}).Kept[retention.KeptNotConsumed])
}

func TestTheLogNeedsNoAnswerFromKafka(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	asksKafka := retention.Config{
		Outbox:    retention.Forever,
		Committed: func(context.Context, string, string) (map[int32]int64, error) { return nil, errors.New("no Kafka") },
		Retained:  func(context.Context, string) (time.Duration, error) { return 0, errors.New("no Kafka") },
	}
	r.clean(asksKafka)
	r.exec("select millrace.require_broker('postgres')")
	r.logged("a", 20*day)
	r.cursor("mails", 2)
	for _, config := range []retention.Config{asksKafka, {Outbox: retention.Forever, Yield: true}} {
		r.consumed("mails", "%", 20*day)
		require.EqualValues(t, 2, r.clean(config).Deleted["inbox"])
	}
}

func TestOlderCleanersAreRefusedOnTheLog(t *testing.T) {
	t.Parallel()
	const acquire = "update millrace.retention_control set cleaner_id = gen_random_uuid(), lease_until = now()"
	r := newRig(t)
	r.exec(acquire)
	r.exec("select millrace.require_broker('postgres')")
	_, err := r.db.Exec("update millrace.retention_control set lease_until = now()")
	require.Equal(t, "MR002", postgres.State(err), "a renewal")
	r.clean(retention.Config{})
	_, err = r.db.Exec(acquire)
	require.Equal(t, "MR002", postgres.State(err))
}

func TestOtherBrokersNeedNoRightOnTheLog(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("a", 2, 20*day)
	r.sent("%")
	r.consumed("mails", "%", 20*day)
	r.reconciled()
	limited := r.withRole()
	r.exec("revoke all on millrace.outbox_log, millrace.inbox_cursor, millrace.inbox_lag, millrace.outbox_carrier from " +
		testkit.Scan[string](t, limited.db, "select quote_ident(current_user)"))
	require.EqualValues(t, 2, limited.clean(retention.Config{OtherBroker: true, Yield: true}).Deleted["outbox"])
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
		require.Equal(testkit.Promise(t), []int64{deleted, kept}, []int64{result.Deleted["outbox"], result.Kept[retention.KeptPoisoned]})
	}
	pass(6, 6)

	r.consumed("tool", "read-%", day)
	r.consumed("tool", "skipped-%", day)
	r.exec("update millrace.inbox set skip = 'open', unrouted_type = 'a' where event_id like 'skipped-%'")
	_, err := r.cleaner(retention.Config{}).Forget(t.Context(), "tool", "", operator, false)
	require.NoError(t, err)
	pass(2, 4)

	r.exec("update millrace.outbox_carrier set broker = 'outside', log_closed_at = now() - interval '19 days'")
	r.written("kafka", 1, 18*day)
	r.exec(mark, "payments", "kafka")
	r.sent("kafka-%")
	pass(1, 4)

	cleaner := limited.cleaner(retention.Config{})
	_, err = cleaner.ForgetTopic(t.Context(), "orders", retention.ForgetTopicConfig{}, operator)
	require.ErrorIs(t, err, retention.ErrTopicInUse)
	_, err = cleaner.ForgetTopic(t.Context(), "orders", retention.ForgetTopicConfig{Override: true}, operator)
	require.NoError(t, err)
	pass(4, 0)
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

// withRole returns the rig with only the rights of retention.
func (r *rig) withRole() *rig {
	r.Helper()
	dsn := testkit.As(r, r.dsn, migrations.Retention)
	return &rig{r.T, testkit.Open(r, "postgres", dsn), dsn}
}
