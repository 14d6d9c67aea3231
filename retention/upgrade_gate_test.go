//go:build gate

package retention_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/retention"
)

// The archive in testdata has three events, and was written by the release whose last migration is 18.
func TestADatabaseOfFormat18IsMigratedCleanedAndRestoredTo(t *testing.T) {
	script, err := migrations.SQL(migrations.Config{})
	require.NoError(t, err)
	const last = "is_applied) values (18, true);"
	script, _, found := strings.Cut(script, last)
	require.True(t, found)
	db, dsn := testkit.Database(t)
	r := &rig{t, db, dsn}
	r.exec(script + last)
	r.exec("select setval('millrace.outbox_position_seq', 3)")
	r.exec("update millrace.retention_control set name = 'cleaner/1', succeeded_at = now()")
	r.provable(30)
	r.found(r.reconciled(), "e-7")
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{}))

	result := r.clean(retention.Config{})
	require.EqualValues(t, 29, result.Deleted["outbox"])
	require.EqualValues(t, 1, result.Kept[retentionrule.KeptFlagged])
	require.EqualValues(t, 29, r.clean(retention.Config{}).Deleted["inbox"])

	restored, err := retention.Restore(t.Context(), db, retention.RestoreConfig{Archive: "testdata/archive18"}, operator)
	require.NoError(t, err)
	require.EqualValues(t, 3, restored.Rows)
	r.found(r.reconciled(), "e-7")
	require.EqualValues(t, 3, r.clean(retention.Config{}).Deleted["outbox"])
}
