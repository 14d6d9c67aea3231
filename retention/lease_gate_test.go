//go:build gate

package retention_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/retention"
)

func TestACleanerThatWasReplacedDeletesNothing(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.provable(5)
	cleaner := r.cleaner(retention.Config{Referenced: func(context.Context, []retention.Event) error {
		// It is away for so long that another one takes over.
		r.exec("update millrace.retention_control set cleaner_id = gen_random_uuid(), lease_until = clock_timestamp() + interval '1 minute'")
		return nil
	}})
	_, err := cleaner.Clean(t.Context())
	require.ErrorIs(t, err, retention.ErrHeld)
	require.EqualValues(t, 5, r.count("select count(*) from millrace.outbox"))
	_, err = cleaner.Clean(t.Context())
	require.ErrorIs(t, err, retention.ErrHeld, "the lease is the other one's")
	require.Zero(t, cleaner.Stats().LastSuccess)
	r.exec("update millrace.retention_control set lease_until = clock_timestamp()")
	require.EqualValues(t, 5, r.clean(retention.Config{}).Deleted["outbox"])
	require.EqualValues(t, 1, r.count("select count(*) from millrace.retention_control where cleaner_id is null and succeeded_at is not null"))
}

func TestALockThatCannotBeHadStopsThePass(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.provable(5)
	holder, err := r.db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	testkit.Exec(t, holder, "select one from millrace.ledger_control for update")
	result, err := r.cleaner(retention.Config{LockTimeout: 100 * time.Millisecond}).Clean(t.Context())
	require.NoError(t, err)
	require.Contains(t, result.Stopped, "100ms")
	require.NoError(t, holder.Rollback())
	// A locked row is left for the next pass.
	holder, err = r.db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	testkit.Exec(t, holder, "select event_id from millrace.outbox where event_id = 'e-1' for key share")
	result = r.clean(retention.Config{})
	require.EqualValues(t, 4, result.Deleted["outbox"])
	require.EqualValues(t, 1, result.Kept[retentionrule.KeptLocked])
	require.NoError(t, holder.Rollback())
	require.EqualValues(t, 1, r.clean(retention.Config{}).Deleted["outbox"])
}

// wait delays a cleaner, so that the test would notice a second cleaner working at the same time.
func wait(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
	return ctx.Err()
}
