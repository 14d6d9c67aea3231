package forwarder_test

import (
	"database/sql"
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

const (
	bulk      = 6000 // more late events than one read returns
	bulkTotal = 300 + bulk + 3
)

// insertFirstVersions writes the first events of the orders 1 to $1.
const insertFirstVersions = `insert into millrace.outbox
	(event_id, topic, aggregate_type, aggregate_id, aggregate_version, partition_key, payload)
	select format('order-%s-1', n), 'orders', 'order', n, 1, n, 'x' from generate_series(1, $1) n`

// bulkLate commits a big transaction after other writers have moved the frontier past its positions. Its last event is version 1
// of an aggregate, and version 2 follows as a new event. A small transaction at a higher position also commits late.
func bulkLate(t *testing.T, db *sql.DB, relay func()) {
	t.Helper()
	tx, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	testkit.Exec(t, tx, insertFirstVersions, bulk)
	small, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	testkit.Exec(t, small, `insert into millrace.outbox (event_id, topic, aggregate_type, aggregate_id, aggregate_version, partition_key)
		values ('order-7000-1', 'orders', 'order', '7000', 1, '7000')`)
	publish(t, db, "orders", firstVersions(bulk+1, bulk+300)...)
	relay()
	require.Equal(t, 300, receipts(t, db))
	require.NoError(t, small.Commit())
	require.NoError(t, tx.Commit())
	publish(t, db, "orders", orderEvent(bulk, 2), orderEvent(1, 2))
}

func TestLateEventsUnderARunningRelayComeBeforeNewOnes(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	wire := &sendQueues{}
	f := run(t, db, wire, quick())
	bulkLate(t, db, func() { eventually(t, func() bool { return receipts(t, db) == 300 }, "the others wait for the late") })
	settled(t, db)
	require.Equal(testkit.Promise(t), bulkTotal, inOrder(t, &wire.recorder))
	once(t, &wire.recorder)
	require.Zero(t, f.Stats().Swept)
}

// Late and new events of one read count against the same limit.
func TestLateEventsCountAgainstTheLimitOfARun(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	wire := &sendQueues{}
	f := newForwarder(t, db, wire, newConfig(quick()))
	tx, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	for _, id := range []string{"late-1", "late-2", "late-3"} {
		testkit.Exec(t, tx, `insert into millrace.outbox (event_id, topic, partition_key) values ($1, 'orders', '1')`, id)
	}
	publish(t, db, "orders", orderEvent(1, 1))
	sent, err := f.RunOnce(t.Context(), 10)
	require.NoError(t, err)
	require.Equal(t, 1, sent)
	require.NoError(t, tx.Commit())
	publish(t, db, "orders", firstVersions(100, 299)...) // something new in every shard
	for left := 203; left > 0; left -= 5 {
		sent, err := f.RunOnce(t.Context(), 5)
		require.NoError(t, err)
		require.Equal(t, min(5, left), sent)
		if left < 190 {
			break // ten rounds say enough
		}
	}
	require.Contains(t, wire.ids(), "late-3")
	once(t, &wire.recorder)
}

// The relay finds events at new positions without the sweep, regardless of their transaction ids.
func TestForgedTransactionIdsAtNewPositionsNeedNoSweep(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	wire := &sendQueues{}
	f := run(t, db, wire, quick())
	for _, xid := range []int64{3, 9_000_000_000} {
		testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, xid) values ($1, 'orders', $2::text::xid8)`, fmt.Sprint("e", xid), xid)
	}
	settled(t, db)
	require.Len(testkit.Promise(t), wire.ids(), 2)
	require.Zero(t, f.Stats().Swept)
}

const megabyte = 1 << 20

// bigEvents writes events of a megabyte each, of one shard or of many.
func bigEvents(t *testing.T, publish func(statement string, args ...any), n int) {
	t.Helper()
	publish(`insert into millrace.outbox (event_id, topic, partition_key, payload)
		select 'big-' || n, 'orders', 'key-' || n % 5, decode(repeat(md5(n::text), $2::int / 16), 'hex') from generate_series(1, $1) n`, n, megabyte)
}

func TestAnEventBeyondTheMemoryBoundGoesAlone(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	bigEvents(t, func(statement string, args ...any) { testkit.Exec(t, db, statement, args...) }, 3)
	wire := &sendQueues{}
	config := quick()
	config.MaxUnsettledBytes = 1000
	run(t, db, wire, config)
	settled(t, db)
	require.Equal(testkit.Promise(t), []string{"big-1", "big-2", "big-3"}, wire.ids())
}
