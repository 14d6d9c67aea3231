package retention_test

import (
	"errors"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/retention"
)

func TestAConfirmedPassDeletesOnlyTheEventsOfItsPlan(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 6, 20*day)
	r.sent("%")
	r.found(r.reconciled(), "e-6")
	digestAsOf := func(asOf time.Time) (digest string, measured time.Time) {
		plan, err := r.cleaner(retention.Config{Confirm: func(_ retention.Result, d string) error { digest = d; return nil }}).PlanAsOf(t.Context(), asOf)
		require.NoError(t, err)
		require.EqualValues(t, 5, plan.Rows())
		return digest, plan.AsOf
	}
	before, asOf := digestAsOf(time.Time{})
	again, _ := digestAsOf(asOf)
	require.Equal(t, before, again)
	later, measured := digestAsOf(time.Time{})
	require.True(t, measured.After(asOf))
	require.Equal(t, before, later, "the same rows, at another time")
	run := testkit.Scan[string](t, r.db, "delete from millrace.ledger_finding returning run_id")
	r.found(run, "e-5")
	swapped, _ := digestAsOf(asOf)
	require.NotEqual(t, before, swapped, "as many, but others")

	refused := errors.New("refused")
	result, err := r.cleaner(retention.Config{Confirm: func(retention.Result, string) error { return refused }}).Clean(t.Context())
	require.ErrorIs(t, err, refused)
	require.Zero(t, result.Rows())

	result = r.clean(retention.Config{BatchSize: 2, Confirm: func(retention.Result, string) error {
		r.exec("delete from millrace.ledger_finding")
		return nil
	}})
	require.EqualValues(t, 1, result.Kept[retentionrule.KeptUnconfirmed])
	require.Equal(t, "e-5", testkit.Scan[string](t, r.db, "select string_agg(event_id, ' ') from millrace.outbox"))
}

func TestAConfirmedPurgeDeletesOnlyTheRowsOfItsPlan(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 2, 20*day)
	r.consumed("projection", "%", 20*day)
	r.exec("delete from millrace.outbox where event_id = 'e-1'")
	purged, err := r.cleaner(retention.Config{Confirm: func(plan retention.Result, _ string) error {
		require.EqualValues(t, 1, plan.Deleted["inbox"])
		r.exec("delete from millrace.outbox") // as a service's cleaner does
		return nil
	}}).PurgeInbox(t.Context(), retention.PurgeConfig{OlderThan: 15 * day}, operator)
	require.NoError(t, err)
	require.EqualValues(t, 1, purged.Kept[retentionrule.KeptUnconfirmed])
	require.Equal(t, "e-2", testkit.Scan[string](t, r.db, "select string_agg(event_id, ' ') from millrace.inbox"))
	require.EqualValues(t, 1, r.count("select count(*) from millrace.audit where action = 'inbox.purge'"))
}

func TestAConfirmedRestoreAddsOnlyTheEventsOfItsPlan(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.written("e", 2, 20*day)
	r.sent("%")
	r.reconciled()
	dir := t.TempDir()
	r.clean(retention.Config{Archive: dir})
	restore := func(dryRun bool, confirm func(retention.Restored, string) error) {
		_, err := retention.Restore(t.Context(), r.db, retention.RestoreConfig{Archive: dir, DryRun: dryRun, Confirm: confirm}, operator)
		require.NoError(t, err)
	}
	var digests []string
	for _, id := range []string{"e-1", "e-2"} {
		restore(false, nil)
		r.exec("delete from millrace.outbox where event_id = $1", id)
		restore(true, func(plan retention.Restored, digest string) error {
			require.EqualValues(t, 1, plan.Rows)
			digests = append(digests, digest)
			return nil
		})
	}
	require.NotEqual(t, digests[0], digests[1], "as many, but others")

	restore(false, func(retention.Restored, string) error {
		r.exec("delete from millrace.outbox")
		return nil
	})
	require.Equal(t, "e-2", testkit.Scan[string](t, r.db, "select string_agg(event_id, ' ') from millrace.outbox"))
}
