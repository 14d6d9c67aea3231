//go:build gate

package forwarder_test

import (
	"database/sql"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// moveBy imitates a copy in a cluster whose transaction ids are lower than the old one's by this much.
func moveBy(t *testing.T, db *sql.DB, ids int64) {
	t.Helper()
	const shifted = `(select format('%s:%s:%s', pg_snapshot_xmin(frontier_snapshot)::text::bigint + $1, pg_snapshot_xmax(frontier_snapshot)::text::bigint + $1,
		string_agg((xip::text::bigint + $1)::text, ',' order by xip)) from pg_snapshot_xip(frontier_snapshot) xip)::pg_snapshot`
	for _, statement := range []string{
		`update millrace.outbox set xid = (xid::text::bigint + $1)::text::xid8`,
		`update millrace.outbox_receipt_batch set xid = (xid::text::bigint + $1)::text::xid8`,
		`update millrace.outbox_lane set frontier_snapshot = ` + shifted,
		`update millrace.outbox_shard set anchor = '1' || anchor, frontier_snapshot = ` + shifted,
	} {
		testkit.Exec(t, db, statement, ids)
	}
}

// A transaction is open while the relay stops, and commits below the frontiers of the shards and of a held topic's lanes.
func TestEventsFromAroundTheStopComeFirstAfterAMove(t *testing.T) {
	t.Parallel()
	const (
		renew  = `select millrace.renew_transaction_ids()`
		byHand = `update millrace.outbox set xid = pg_current_xact_id()`
		clone  = `update millrace.outbox_shard set anchor = millrace.anchor()` // an earlier copy of the old server has its identifier
		lower  = 1_000_000_000
	)
	for name, c := range map[string]struct {
		ids     int64
		steps   []string
		rereads bool
	}{
		"higher ids":                     {0, nil, false},
		"higher ids, renewed":            {0, []string{renew}, false},
		"higher ids, renewed by hand":    {0, []string{byHand}, true},
		"lower ids":                      {lower, nil, true},
		"lower ids, renewed twice":       {lower, []string{renew, renew}, false},
		"lower ids, renewed by hand":     {lower, []string{byHand}, true},
		"lower ids in a clone":           {lower, []string{clone}, true},
		"lower ids in a clone, renewed":  {lower, []string{clone, renew}, false},
		"lower ids, renewed in each way": {lower, []string{byHand, renew}, true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := testkit.Migrated(t)
			wire := &sendQueues{}
			sendAll := func() {
				_, err := newForwarder(t, db, wire, newConfig(quick())).RunOnce(t.Context(), 10_000)
				require.NoError(t, err)
			}
			publish(t, db, "orders", firstVersions(1000, 1499)...)
			open, err := db.BeginTx(t.Context(), nil)
			require.NoError(t, err)
			testkit.Exec(t, open, `insert into millrace.outbox (event_id, topic, aggregate_type, aggregate_id, aggregate_version, partition_key)
				values ('order-1-1', 'orders', 'order', '1', 1, '1'), ('order-2-1', 'held', 'order', '2', 1, '2')`)
			publish(t, db, "orders", firstVersions(2000, 2499)...)
			sendAll()
			// The topic is held from here on, and the shards' frontiers pass its late event.
			testkit.Exec(t, db, `insert into millrace.outbox_lane (shard, topic, frontier_snapshot, frontier_position, held, reason)
				select shard, 'held', frontier_snapshot, frontier_position, false, 'stalled' from millrace.outbox_shard`)
			require.NoError(t, open.Commit())
			testkit.Exec(t, db, `update millrace.outbox_shard set frontier_snapshot = pg_current_snapshot()
				where shard = (select shard from millrace.outbox where event_id = 'order-2-1')`)
			publish(t, db, "orders", orderEvent(1, 2))
			publish(t, db, "held", orderEvent(2, 2))

			if c.ids == 0 && c.steps == nil { // after a real move, no transaction is older than the copied events
				require.Eventually(t, func() (ended bool) {
					const query = `select bool_and(xid < pg_snapshot_xmin(pg_current_snapshot())) from millrace.outbox`
					return db.QueryRowContext(t.Context(), query).Scan(&ended) == nil && ended
				}, soon, tick, "another test's transaction is still open")
			}
			moveBy(t, db, c.ids)
			for _, step := range c.steps {
				testkit.Exec(t, db, step)
			}
			// Only a relay that reads the history again can find an event without a receipt there.
			testkit.Exec(t, db, `update millrace.outbox_receipt_batch set positions[array_position(positions, 1)] = 0 where 1 = any(positions)`)
			publish(t, db, "orders", orderEvent(1, 3))
			publish(t, db, "held", orderEvent(2, 3))
			sendAll()
			allInOrder(t, &wire.recorder, 1, 3)
			allInOrder(t, &wire.recorder, 2, 3)
			if c.rereads {
				require.Len(t, wire.ids(), 1007)
			} else {
				require.Len(t, wire.ids(), 1006)
			}
		})
	}
}
