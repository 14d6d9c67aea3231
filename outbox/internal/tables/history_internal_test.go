package tables

import (
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox/internal/engine"
)

func TestAClaimKeepsAFrontierOnlyWhereItsSnapshotMeansTheSame(t *testing.T) {
	t.Parallel()
	const (
		past       = `'10:10:'`
		future     = `(select format('%s:%1$s:', pg_current_xact_id()::text::bigint + 1000000))::pg_snapshot`
		elsewhere  = `'1/2/3'`
		sameSystem = `millrace.anchor() || '0'`
	)
	for name, c := range map[string]struct {
		anchor, snapshot, lane, xid string
		kept                        bool
	}{
		"the same cluster":                    {`millrace.anchor()`, past, past, `'9000000000'`, true},
		"a restart":                           {sameSystem, past, past, `'9000000000'`, true},
		"a clone with lower ids":              {sameSystem, future, past, `'20'`, false},
		"a clone's lane":                      {sameSystem, past, future, `'20'`, false},
		"a snapshot from the future":          {`millrace.anchor()`, future, past, `'20'`, false},
		"ids that continue":                   {elsewhere, past, past, `'20'`, true},
		"lower ids":                           {elsewhere, future, past, `'20'`, false},
		"ids below the snapshot of a lane":    {elsewhere, past, future, `'20'`, false},
		"a late event with an id from future": {elsewhere, past, past, `'9000000000'`, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db := testkit.Migrated(t)
			testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, xid) values ('late', 'orders', `+c.xid+`);
				update millrace.outbox_shard set frontier_position = 1000, frontier_snapshot = `+c.snapshot+`, anchor = `+c.anchor+`;
				insert into millrace.outbox_lane (shard, topic, frontier_snapshot, frontier_position, held, reason)
				select shard, 'held', `+c.lane+`, 500, true, 'paused' from millrace.outbox_shard`)
			want, lane := engine.Frontier{Snapshot: "1:1:"}, 0
			if c.kept {
				want, lane = engine.Frontier{Snapshot: testkit.Scan[string](t, db, `select min(frontier_snapshot::text) from millrace.outbox_shard`), Position: 1000}, 500
			}
			shards := claimAll(t, enterRelay(t, db))
			require.Len(t, shards, 64)
			for _, s := range shards {
				require.Equal(testkit.Promise(t), want, s.Main.Read)
			}
			require.Equal(testkit.Promise(t), lane, testkit.Scan[int](t, db, `select max(frontier_position) from millrace.outbox_lane`), "the next owner trusts the lanes")
		})
	}
}

// spread writes events that are 1,000 positions apart, in one transaction. All but the named ones have a receipt.
func spread(t *testing.T, db *sql.DB, events int, unsent string) {
	t.Helper()
	testkit.Exec(t, db, `insert into millrace.outbox (position, event_id, topic, partition_key) overriding system value
		select n * 1000, n, 'orders', 'key' from generate_series(1, $1) n`, events)
	testkit.Exec(t, db, `insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
		select shard, position >> 10, array[position], '{0}', '{0}', '{1}', 1 from millrace.outbox where event_id <> all($1::text::text[])`, unsent)
}

// If all rows get a new transaction id, the whole history is late, although nearly all of it is settled.
func TestEachPageOfLateEventsExaminesOneWindow(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	before := testkit.Scan[string](t, db, `select pg_current_snapshot()::text`)
	spread(t, db, 300, "{7, 150, 299}")
	testkit.Exec(t, db, `insert into millrace.outbox (position, event_id, topic, partition_key) overriding system value
		values (20500, 'another transaction', 'orders', 'key'), (400000, 'new', 'orders', 'key')`)
	e := testEngine()
	adopt(e, claimAll(t, enterRelay(t, db))[testkit.Scan[int16](t, db, `select min(shard) from millrace.outbox`)].Token, engine.Frontier{Snapshot: before, Position: 300_000}, 0)
	reader := NewReader(db, nil, postgres.DefaultSchema, testkit.Scan[string](t, db, `select millrace.anchor()`))
	var sent []string
	var reached int64
	for range 35 {
		p, ok := e.PlanRead()
		require.True(t, ok)
		res, err := reader.read(t.Context(), p)
		require.NoError(t, err)
		e.Take(p, res)
		if at, to := e.Rereading(); to > 0 {
			require.Greater(t, at, reached)
			require.LessOrEqual(t, at, reached+lateWindow+1000)
			reached = at
		}
		for b := e.NextBatch(someTime); b != nil; b = e.NextBatch(someTime) {
			sent = append(sent, ids(b.Items)...)
			end(e, b, make([]error, b.Len())...)
		}
	}
	require.Greater(t, reached, int64(280_000))
	require.Equal(testkit.Promise(t), []string{"7", "another transaction", "150", "299", "new"}, sent)
}

func TestASweepChecksRecentEventsFirstAndFinishesThePast(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	spread(t, db, 700, "{1, 150, 300, 499, 550, 690}")
	var passed engine.LaneFrontier
	passed.Shard, passed.Position = testkit.Scan[int16](t, db, `select min(shard) from millrace.outbox`), 500_000
	passed.Snapshot = testkit.Scan[string](t, db, `select pg_current_snapshot()::text`)
	sweeper := NewSweeper(db, postgres.DefaultSchema, time.Hour)
	next := func(full bool) []string {
		for range 10 { // a slow sweep ends after one window of the past
			items, err := sweeper.Sweep(t.Context(), []engine.LaneFrontier{passed}, full, engine.Room{Rows: 10, Bytes: 1 << 20})
			require.NoError(t, err)
			if full = false; len(items) > 0 {
				return ids(items)
			}
		}
		return nil
	}
	require.Equal(t, []string{"499"}, next(false))
	require.Equal(t, []string{"1"}, next(false))
	require.Equal(t, []string{"499"}, next(true), "everything is due again")
	require.Equal(t, []string{"150"}, next(false), "the pass continues")
	passed.Position = 700_000
	require.Equal(t, []string{"690"}, next(false), "two windows were written")
	var rest []string
	for found := next(false); found != nil; found = next(false) {
		rest = append(rest, found...)
	}
	require.Equal(t, []string{"300", "499", "550", "1", "150", "300", "499", "550"}, rest, "the pass covers what the newest window left out, and the due one follows")
}
