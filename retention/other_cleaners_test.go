package retention_test

import (
	"context"
	"strings"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/retention"
)

// unset is the configuration of a command that was started without settings.
var unset = retention.Config{YieldUnset: true}

// beside makes a cleaner with some settings the only recorded one, without a pass over the test's rows.
func (r *rig) beside(other retention.Config) {
	r.Helper()
	r.exec("delete from millrace.retention_cleaner")
	r.exec("update millrace.retention_control set cleaner_id = gen_random_uuid(), lease_until = now() + interval '1 hour'")
	_, err := r.cleaner(other).Clean(r.Context())
	require.ErrorIs(r, err, retention.ErrHeld)
	r.exec("update millrace.retention_control set lease_until = now()")
}

func (r *rig) oldAuditEntry() {
	r.Helper()
	r.exec("insert into millrace.audit (actor, action, subject, reason, at) values ('ann', 'x', 's', '', now() - interval '400 days')")
}

func TestASettingThatIsSetWinsOnlyOverItsCounterpart(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.provable(5)
	r.beside(retention.Config{Outbox: 365 * day, Archive: t.TempDir()})
	result := r.clean(retention.Config{YieldUnset: true, Outbox: 14 * day})
	require.Zero(t, result.Deleted["outbox"])
	require.Empty(t, result.Overruled)

	result = r.clean(retention.Config{YieldUnset: true, Outbox: 14 * day, Archive: t.TempDir()})
	require.EqualValues(t, 5, result.Deleted["outbox"])
	require.Len(t, result.Overruled, 2)
	require.Empty(t, result.Left, "the other cleaner keeps findings longer, but none is old")
}

func TestAnUnsetAgeLeavesDiscardedEventsAndAuditEntries(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("discarded", 1, 100*day)
	r.exec(`insert into millrace.outbox_parked (shard, position, event_id, topic, partition_key, aggregate_type, aggregate_id, state, blocks, updated_at)
		select shard, position, event_id, topic, partition_key, '', '', 'discarded', false, created_at from millrace.outbox`)
	r.written("e", 5, 20*day)
	r.sent("e-%")
	r.reconciled()
	r.oldAuditEntry()
	r.beside(retention.Config{Parked: 365 * day, Audit: retention.Forever})
	result := r.clean(unset)
	require.EqualValues(t, 5, result.Deleted["outbox"])
	require.Zero(t, result.Deleted["outbox_parked"]+result.Deleted["audit"])
	require.Regexp(t, "^Old discarded events stay.*\nOld audit entries stay.*$", strings.Join(result.Left, "\n"))
}

func TestAnUnsetWindowLeavesInboxRowsAndTheEventsThatHoldThem(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 2, 25*day)
	r.sent("%")
	r.consumed("projection", "%", 25*day)
	r.exec(`update millrace.outbox_receipt_batch set sent_at = now() - interval '15 days'
		where (select position from millrace.outbox where event_id = 'e-1') = any(positions)`)
	r.exec("delete from millrace.outbox where event_id = 'e-2'")
	r.reconciled()
	r.beside(retention.Config{Inbox: 30 * day})
	result := r.clean(unset)
	require.Zero(t, result.Rows(), "e-1 has a duplicate within the other cleaner's window")
	require.Len(t, result.Left, 1)
	require.Contains(t, result.Left[0], "Set inbox.dedup_window")
}

func TestAPurgeLeavesWhatAnotherCleanerKeepsUnlessItOverrides(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 3, 20*day)
	r.consumed("projection", "%", 20*day)
	r.exec("delete from millrace.outbox")
	purge := func(config retention.PurgeConfig) retention.Purged {
		purged, err := r.cleaner(unset).PurgeInbox(t.Context(), config, operator)
		require.NoError(t, err)
		return purged
	}
	r.beside(retention.Config{Inbox: 16 * day})
	require.EqualValues(t, 3, purge(retention.PurgeConfig{OlderThan: 17 * day, DryRun: true}).Rows)
	for remedy, other := range map[string]retention.Config{
		"Set inbox.dedup_window": {Inbox: 30 * day},
		"Set kafka.brokers":      {Retained: func(context.Context, string) (time.Duration, error) { return 0, nil }},
	} {
		r.beside(other)
		purged := purge(retention.PurgeConfig{OlderThan: 17 * day})
		require.Zero(t, purged.Rows)
		require.Contains(t, strings.Join(purged.Left, ""), remedy)
	}
	purged := purge(retention.PurgeConfig{OlderThan: 17 * day, Override: true})
	require.EqualValues(t, 3, purged.Rows)
	require.Len(t, purged.Overruled, 1)
}

func TestAPassStopsForACleanerThatAppearsMeanwhile(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.provable(5)
	config := unset
	config.OnProgress = func(int64) {
		r.exec(`insert into millrace.retention_cleaner (policy, name) values ('{"archive": "/old"}', 'late') on conflict do nothing`)
	}
	result, err := r.cleaner(config).Clean(t.Context())
	require.NoError(t, err)
	require.Contains(t, result.Stopped, "cleaner late has appeared")
	require.Zero(t, result.Rows())
}
