package forwarder_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestKillsOfAnIdleRelayDoNotRaiseTheGuard(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	wire := &sendQueues{}
	schedule(t, db, 0, 1, time.Hour)
	for round := 1; round <= 3; round++ {
		m := runMortal(t, dsn, fmt.Sprint("relay-", round), wire, quick())
		isParked(t, db, "order-0-1", "scheduled")
		eventually(t, func() bool {
			return testkit.Scan[bool](t, db, `select bool_and(claim_version = $1 and takeovers = 0) from millrace.outbox_shard`, round)
		}, "the takeover of an idle shard counts")
		m.die(t, db)
		stop(t, m.Forwarder)
	}
	publish(t, db, "orders", firstVersions(1, 100)...)
	log := &testkit.Log{}
	runLogged(t, db, wire, newConfig(quick()), log)
	eventually(t, func() bool { return receipts(t, db) == 100 }, "the backlog is not sent")
	require.Empty(t, log.Texts("one event at a time"))
}

func TestTheGuardLogsWhenItBeginsAndEnds(t *testing.T) {
	t.Parallel()
	db, log := testkit.Migrated(t), &testkit.Log{}
	publish(t, db, "orders", versions(1, 1, 3)...)
	testkit.Exec(t, db, `update millrace.outbox_shard set takeovers = 3`)
	runLogged(t, db, &sendQueues{}, newConfig(quick()), log)
	eventually(t, func() bool { return testkit.Scan[int](t, db, `select max(takeovers) from millrace.outbox_shard`) == 0 }, "the count stays")
	publish(t, db, "orders", orderEvent(1, 4))
	settled(t, db)
	require.Len(t, log.Texts("one event at a time"), 1)
	require.Len(t, log.Texts("in batches again"), 1)
}
