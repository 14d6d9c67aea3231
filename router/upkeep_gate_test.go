//go:build gate

package router_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/router"
)

func TestUpkeepDeletesSentEventsOnlyWhenItIsOn(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, oldEvent)
	off := relaying(t, db, router.UpkeepConfig{}, nil)
	require.Eventually(t, func() bool {
		return testkit.Scan[bool](t, db, "select exists (select from millrace.outbox_receipt)")
	}, time.Minute, 10*time.Millisecond)
	require.NoError(t, off.Close())
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.retention_cleaner"))

	on := relaying(t, db, router.UpkeepConfig{Mode: router.UpkeepOn}, nil)
	require.Eventually(t, func() bool { return on.RetentionStats().Deleted["outbox"] == 1 }, time.Minute, 10*time.Millisecond)
	require.NoError(t, on.Close())
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.outbox"))
}
