//go:build gate

package retention_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/retention"
)

// Meanwhile all rows that show the consumer's return have expired.
func TestEventsWaitForAConsumerThatWasForgottenCameBackAndIsAwayAgain(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("a", 5, 60*day)
	r.sent("%")
	r.consumed("projection", "%", 60*day)
	r.consumed("mails", "%", 60*day)
	_, err := r.cleaner(retention.Config{}).Forget(t.Context(), "mails", "", operator, false)
	require.NoError(t, err)
	r.exec("update millrace.retention_consumer set forgotten_at = clock_timestamp() - interval '50 days' where forgotten_at is not null")
	r.written("b", 5, 40*day) // it came back and handled these
	r.sent("%")
	r.consumed("projection", "b%", 40*day)
	r.consumed("mails", "b%", 40*day)
	r.reconciled()
	for range 3 {
		r.clean(retention.Config{})
	}
	require.Zero(t, r.count("select count(*) from millrace.outbox"))
	require.Zero(t, r.count("select count(*) from millrace.inbox"))
	r.written("c", 5, 20*day) // mails is away, again
	r.sent("%")
	r.consumed("projection", "c%", 20*day)
	r.reconciled()
	result := r.clean(retention.Config{})
	require.EqualValues(t, 5, result.Kept[retentionrule.KeptNotConsumed], "what is sent since it came back waits for it: %v", result)
	require.EqualValues(t, 5, r.count("select count(*) from millrace.outbox"))
}

// A late duplicate must also be recognised if events are deleted long before their inbox rows.
func TestRowsStayThatTellALateDuplicateWhereEventsGoEarly(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 1, 20*day)
	r.consumed("projection", "%", 20*day)
	r.sent("%")
	r.exec("update millrace.outbox_receipt_batch set sent_at = clock_timestamp() - interval '2 days'")
	r.reconciled()
	for range 3 {
		r.clean(retention.Config{Outbox: day})
	}
	require.EqualValues(t, 1, r.count("select count(*) from millrace.inbox"))
}

// After a restored dump the transaction ids of all tables may have been written at once, as if each event had come with its receipt from an archive.
func TestEventsWithTheTransactionOfTheirReceiptsAreNotTakenForRestoredOnes(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("a", 1, 40*day)
	r.written("e", 4, 20*day)
	r.sent("%")
	r.consumed("projection", "a%", 40*day)
	r.exec(`with o as (update millrace.outbox set xid = pg_current_xact_id()) update millrace.outbox_receipt_batch set xid = pg_current_xact_id()`)
	r.reconciled()
	require.EqualValues(t, 4, r.clean(retention.Config{}).Kept[retentionrule.KeptNotConsumed])
}

func TestRowsStayThatTellADuplicateThatWasSentAgain(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 1, 20*day)
	r.sent("%")
	r.consumed("projection", "%", 20*day)
	r.exec(`insert into millrace.ledger_repair (id, run_id, state, actor, reason, per_second)
		values ('00000000-0000-0000-0000-000000000001', gen_random_uuid(), 'done', 'a', 'b', 1)`)
	r.exec(`insert into millrace.ledger_resend (repair_id, n, event_id, shard, position, found_at, result, topic, kafka_partition, kafka_offset, sent_at, xid)
		select '00000000-0000-0000-0000-000000000001', 1, event_id, shard, position, now(), 'sent', 'orders', 0, 70, clock_timestamp() - interval '2 days',
		       pg_current_xact_id() from millrace.outbox`)
	r.reconciled()
	for range 3 {
		r.clean(retention.Config{Outbox: day})
	}
	require.EqualValues(t, 1, r.count("select count(*) from millrace.inbox"))
}

func TestRowsOfEventsThatMayStillBeSentStayWhereEventsAreKeptForEver(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 2, 20*day)
	r.sent("e-1")
	r.consumed("projection", "%", 20*day)
	r.clean(retention.Config{Outbox: retention.Forever, Findings: retention.Forever})
	require.EqualValues(t, 1, r.count("select count(*) from millrace.inbox where event_id = 'e-2'"))
	require.EqualValues(t, 1, r.count("select count(*) from millrace.inbox"))
}

func TestAPurgeAsksHowLongTheTopicKeepsItsRecords(t *testing.T) {
	r := newRig(t)
	r.written("e", 1, 40*day)
	r.consumed("projection", "%", 40*day)
	r.exec("delete from millrace.outbox")
	c := r.cleaner(retention.Config{Retained: func(context.Context, string) (time.Duration, error) { return 100 * day, nil }})
	config := retention.PurgeConfig{OlderThan: 30 * day}
	_, err := c.PurgeInbox(t.Context(), config, operator)
	require.ErrorIs(t, err, retention.ErrWindow)
	require.EqualValues(t, 1, r.count("select count(*) from millrace.inbox"))
	config.Override = true
	_, err = c.PurgeInbox(t.Context(), config, operator)
	require.NoError(t, err)
	require.Zero(t, r.count("select count(*) from millrace.inbox"))
}

func TestAnErrorIsToldOfAPassThatStopsLater(t *testing.T) {
	r := newRig(t)
	r.written("e", 1, 20*day)
	r.consumed("projection", "%", 20*day)
	r.exec(`insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan, lease_until)
		values (gen_random_uuid(), 'running', pg_current_snapshot(), pg_current_wal_lsn(), millrace.anchor(), clock_timestamp(), '{}',
		        clock_timestamp() + interval '1 hour')`)
	result, err := r.cleaner(retention.Config{Retained: func(context.Context, string) (time.Duration, error) { return 100 * day, nil }}).Clean(t.Context())
	require.ErrorIs(t, err, retention.ErrWindow)
	require.Contains(t, result.Stopped, "reconciliation")
	require.NotContains(t, err.Error(), result.Stopped)
}
