//go:build gate

package retention_test

import (
	"context"
	"io/fs"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/retention"
)

func TestRowsStayIfTheHookThatDecidesAboutThemPanics(t *testing.T) {
	t.Parallel()
	r := newRig(t)
	r.provable(3)
	result := r.clean(retention.Config{Referenced: func(context.Context, []retention.Event) error { panic("a bug") }})
	require.Zero(t, result.Rows())
	require.EqualValues(t, 3, result.Kept[retentionrule.KeptReferenced])

	require.EqualValues(t, 3, r.clean(retention.Config{}).Deleted["outbox"])
	for failure, config := range map[string]retention.Config{
		"Committed panicked: a bug": {Committed: func(context.Context, string, string) (map[int32]int64, error) { panic("a bug") }},
		"Retained panicked: a bug":  {Retained: func(context.Context, string) (time.Duration, error) { panic("a bug") }},
		"return a plain nil":        {Retained: func(context.Context, string) (time.Duration, error) { return 0, (*fs.PathError)(nil) }},
	} {
		result, err := r.cleaner(config).Clean(t.Context())
		require.ErrorContains(t, err, failure)
		require.Zero(t, result.Rows())
	}
	require.EqualValues(t, 3, r.clean(retention.Config{}).Deleted["inbox"])
}

func TestAPanicInOnProgressChangesNothing(t *testing.T) {
	t.Parallel()
	r, dir := newRig(t), t.TempDir()
	r.provable(3)
	require.EqualValues(t, 3, r.clean(retention.Config{Archive: dir, OnProgress: func(int64) { panic("a bug") }}).Deleted["outbox"])
	config := retention.RestoreConfig{Archive: dir, OnProgress: func(retention.Restored) { panic("a bug") }}
	restored, err := retention.Restore(t.Context(), newRig(t).db, config, operator)
	require.NoError(t, err)
	require.EqualValues(t, 3, restored.Rows)
}
