//go:build gate

package retention_test

import (
	"context"
	"os"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/retention"
)

func TestAnUnsetSettingLeavesTheEventsThatAnotherCleanerKeeps(t *testing.T) {
	t.Parallel()
	r, archive := newRig(t), t.TempDir()
	r.provable(5)
	for remedy, other := range map[string]retention.Config{
		"Set retention.outbox":    {Outbox: 30 * day},
		"Set retention.archive":   {Archive: archive},
		"Let that cleaner delete": {Referenced: func(context.Context, []retention.Event) error { return nil }},
	} {
		r.beside(other)
		r.oldAuditEntry()
		planned, err := r.cleaner(unset).PlanAsOf(t.Context(), time.Time{})
		require.NoError(t, err)
		result := r.clean(unset)
		require.Zero(t, result.Deleted["outbox"], remedy)
		require.EqualValues(t, 1, result.Deleted["audit"], "no cleaner keeps it")
		require.Len(t, result.Left, 1)
		require.Contains(t, result.Left[0], remedy)
		require.Contains(t, result.Left[0], "forget-cleaner")
		require.Equal(t, result.Left, planned.Left)
		require.Equal(t, result.Rows(), planned.Rows())
	}
	files, err := os.ReadDir(archive)
	require.NoError(t, err)
	require.Empty(t, files, "the other cleaner's archive is its own")
	require.Zero(t, r.count("select count(succeeded_at) from millrace.retention_control"), "the alert must fire if the other cleaner is gone")

	r.exec("update millrace.retention_cleaner set seen_at = now() - interval '36 days'")
	planned, err := r.cleaner(unset).PlanAsOf(t.Context(), time.Time{})
	require.NoError(t, err)
	require.EqualValues(t, 5, planned.Deleted["outbox"])
}
