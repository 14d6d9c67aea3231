//go:build gate

package forwarder_test

import (
	"context"
	"database/sql"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

// randomWriters commits and rolls back transactions at random: some take their transaction id early, some hold it for two
// seconds, some use savepoints and roll one back. It returns the ids of the committed events.
func randomWriters(t *testing.T, db *sql.DB, writers, transactions int) map[string]bool {
	t.Helper()
	committed := map[string]bool{}
	var mu sync.Mutex
	var working sync.WaitGroup
	var next atomic.Int64
	for w := range writers {
		working.Go(func() {
			r := rand.New(rand.NewPCG(uint64(w), 1))
			pause := func(most time.Duration) {
				hold := time.NewTimer(time.Duration(r.Int64N(int64(most))))
				<-hold.C
			}
			for range transactions {
				tx, err := db.BeginTx(context.Background(), nil)
				if !succeeded(t, err) {
					return
				}
				if r.IntN(3) == 0 {
					_, err = tx.Exec("select pg_current_xact_id()")
					succeeded(t, err)
					pause(60 * time.Millisecond)
				}
				var ids []string
				for range 1 + r.IntN(3) {
					n := next.Add(1)
					id := fmt.Sprintf("event-%d", n)
					savepoint, back := r.IntN(4) == 0, false
					if savepoint {
						_, err = tx.Exec("savepoint s")
						succeeded(t, err)
					}
					_, err = tx.Exec(`insert into millrace.outbox (event_id, topic, partition_key) values ($1, $2, $3)`,
						id, fmt.Sprintf("topic-%d", n%3), fmt.Sprintf("key-%d", n%97))
					succeeded(t, err)
					if savepoint && r.IntN(3) == 0 {
						_, err = tx.Exec("rollback to savepoint s")
						succeeded(t, err)
						back = true
					}
					if !back {
						ids = append(ids, id)
					}
					if r.IntN(3) == 0 {
						pause(80 * time.Millisecond)
					}
				}
				if r.IntN(50) == 0 {
					pause(2 * time.Second)
				}
				if r.IntN(10) == 0 {
					succeeded(t, tx.Rollback())
					continue
				}
				if !succeeded(t, tx.Commit()) {
					return
				}
				mu.Lock()
				for _, id := range ids {
					committed[id] = true
				}
				mu.Unlock()
			}
		})
	}
	working.Wait()
	return committed
}

func succeeded(t *testing.T, err error) bool {
	if err != nil {
		t.Errorf("writer: %v", err)
	}
	return err == nil
}

func TestLateCommitsAreReadExactlyOnce(t *testing.T) {
	db := testkit.Migrated(t)
	db.SetMaxOpenConns(80)
	broker := &recorder{}
	f := newForwarder(t, db, broker, forwarder.Config{Outbox: outbox.SubscriberConfig{PollInterval: 20 * time.Millisecond}})
	go func() {
		if err := f.Run(context.Background()); err != nil {
			t.Errorf("forwarder: %v", err)
		}
	}()
	<-f.Running()

	committed := randomWriters(t, db, 40, 40)
	settled(t, db)
	require.NoError(t, f.Close())

	seen := map[string]int{}
	for _, id := range broker.ids() {
		seen[id]++
	}
	for id := range committed {
		require.Equal(testkit.Promise(t), 1, seen[id], "event %s", id)
	}
	require.Len(testkit.Promise(t), seen, len(committed), "nothing else")
	stats := f.Stats()
	require.NotZero(t, stats.Late, "the writers' transactions committed out of order")
	require.Zero(t, stats.Swept)
	require.Zero(t, stats.Fenced)
}

// Three relays, of which one after another is replaced: everything arrives, and no key's first occurrences are out of order.
func TestRelaysComingAndGoingLoseAndReorderNothing(t *testing.T) {
	db := testkit.Migrated(t)
	db.SetMaxOpenConns(60)
	broker := &recorder{}
	start := func() *forwarder.Forwarder {
		f, err := forwarder.NewForwarder(db, broker, forwarder.Config{
			Outbox: outbox.SubscriberConfig{Lease: time.Second, PollInterval: 20 * time.Millisecond, BatchSize: 7},
		}, nil)
		require.NoError(t, err)
		go func() {
			if err := f.Run(context.Background()); err != nil {
				t.Errorf("forwarder: %v", err)
			}
		}()
		<-f.Running()
		return f
	}
	relays := []*forwarder.Forwarder{start(), start(), start()}
	const keys, versions = 50, 60
	for version := 1; version <= versions; version++ {
		for key := range keys {
			publish(t, db, "orders", orderEvent(key, version))
		}
		if version%15 == 0 {
			require.NoError(t, relays[0].Close())
			relays = append(relays[1:], start())
		}
	}
	settled(t, db)
	for _, f := range relays {
		require.NoError(t, f.Close())
	}
	require.Equal(testkit.Promise(t), keys*versions, inOrder(t, broker))
	require.True(t, strings.HasPrefix(broker.ids()[0], "order-"))
}

func TestMoreLateEventsThanOneReadReturnsComeBeforeNewOnes(t *testing.T) {
	for name, limit := range map[string]func(*outbox.SubscriberConfig){
		"limited by rows":   func(*outbox.SubscriberConfig) {},
		"limited by bytes":  func(c *outbox.SubscriberConfig) { c.MaxUnsettledBytes = 300_000 },
		"limited by memory": func(c *outbox.SubscriberConfig) { c.MaxUnsettled = 1000 },
	} {
		t.Run(name, func(t *testing.T) {
			db := testkit.Migrated(t)
			wire := &sendQueues{}
			config := quick()
			limit(&config)
			bulkLate(t, db, func() {
				sent, err := newForwarder(t, db, wire, newConfig(config)).RunOnce(t.Context(), 10_000)
				require.NoError(t, err)
				require.Equal(t, 300, sent)
			})
			f := run(t, db, wire, config)
			settled(t, db)
			require.Equal(testkit.Promise(t), bulkTotal, inOrder(t, &wire.recorder))
			once(t, &wire.recorder)
			// Not all events are late: an event above its shard's frontier counts as new.
			require.Greater(t, f.Stats().Late, int64(5000))
			require.LessOrEqual(t, f.Stats().Late, int64(bulk+1), "each is counted once")
		})
	}
}

// A backfill, logical replication or a manual repair can write transaction ids that the reader has already seen. Only the sweep
// finds such events below the frontier.
func TestEventsWithForgedTransactionIdsAreSweptUpAndSentOnce(t *testing.T) {
	for name, insert := range map[string]string{
		"backfill with the ids of sent rows": `insert into millrace.outbox (event_id, topic, partition_key, xid)
			select 'forged-' || n, 'orders', 'key-' || n, (select xid from millrace.outbox order by xid limit 1) from generate_series(1, $1) n`,
		"ids from the far future": `insert into millrace.outbox (event_id, topic, partition_key, xid)
			select 'forged-' || n, 'orders', 'key-' || n, '9000000000'::xid8 from generate_series(1, $1) n`,
	} {
		t.Run(name, func(t *testing.T) {
			db := testkit.Migrated(t)
			wire := &sendQueues{}
			config := quick()
			config.SweepInterval = instant
			f := run(t, db, wire, config)
			publish(t, db, "orders", orderEvent(1, 1))
			settled(t, db)

			const forged = 2500 // more than a sweep returns at once
			tx, err := db.BeginTx(t.Context(), nil)
			require.NoError(t, err)
			testkit.Exec(t, tx, insert, forged)
			publish(t, db, "orders", firstVersions(10, 209)...) // lifts the frontier of most shards above the forged events
			settled(t, db)
			require.Zero(t, f.Stats().Swept)
			require.NoError(t, tx.Commit())

			settled(t, db)
			require.Len(testkit.Promise(t), wire.ids(), 1+200+forged)
			once(t, &wire.recorder)
			require.Greater(t, f.Stats().Swept, int64(forged/2))
		})
	}
}

// The sweep is an alarm: events that are merely late, however late, must not set it off.
func TestLateCommitsDoNotSetOffTheSweep(t *testing.T) {
	db := testkit.Migrated(t)
	db.SetMaxOpenConns(40)
	wire := &sendQueues{}
	config := quick()
	config.SweepInterval = time.Millisecond
	f := run(t, db, wire, config)
	committed := randomWriters(t, db, 20, 30)
	settled(t, db)
	require.Len(testkit.Promise(t), wire.ids(), len(committed))
	require.NotZero(t, f.Stats().Late)
	require.Zero(t, f.Stats().Swept)
}

// A relay does not trust an inherited frontier. After each claim, the sweep checks all positions below it once.
func TestSweepAfterAClaimBeginsAtTheLowestPosition(t *testing.T) {
	db := testkit.Migrated(t)
	const other = `00000000-0000-0000-0000-000000000001`
	testkit.Exec(t, db, `insert into millrace.outbox_relay (relay_id, name, lease_ms, lease_until) values ($1, 'other', 3600000, millrace.clock() + interval '1 h')`, other)
	testkit.Exec(t, db, `update millrace.outbox_shard set relay_id = $1, claim_id = $1, claim_version = 1 where shard < 32`, other)
	const events = 2500 // more in each half of the shards than one sweep returns
	testkit.Exec(t, db, insertFirstVersions, events)
	testkit.Exec(t, db, `update millrace.outbox_shard set frontier_position = 10000, frontier_snapshot = pg_current_snapshot(), anchor = millrace.anchor()`)
	testkit.Exec(t, db, `select setval('millrace.outbox_position_seq', 10000)`)
	wire := &sendQueues{}
	config := short()
	config.SweepInterval = time.Second // without a claim it would be a minute before a sweep begins anew
	f := run(t, db, wire, config)
	free := testkit.Scan[int](t, db, `select count(*) from millrace.outbox where shard >= 32`)
	eventually(t, func() bool { return receipts(t, db) == free }, "nothing is swept")
	testkit.Never(t, func() bool { return receipts(t, db) != free }, 3*config.SweepInterval, 50*time.Millisecond, "the sweep has come to its end")
	testkit.Exec(t, db, `update millrace.outbox_relay set lease_until = millrace.clock() where relay_id = $1`, other)
	settled(t, db)
	require.Equal(testkit.Promise(t), events, inOrder(t, &wire.recorder))
	require.EqualValues(t, events, f.Stats().Swept)
}

func TestLimitedRunsEndInTheMiddleOfManyLateEvents(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	wire := &sendQueues{}
	f := newForwarder(t, db, wire, newConfig(quick()))
	bulkLate(t, db, func() {
		sent, err := f.RunOnce(t.Context(), 10_000)
		require.NoError(t, err)
		require.Equal(t, 300, sent)
	})
	for left := bulkTotal - 300; left > 0; left -= 700 {
		sent, err := f.RunOnce(t.Context(), 700)
		require.NoError(t, err)
		require.Equal(t, min(700, left), sent)
	}
	require.Equal(testkit.Promise(t), bulkTotal, inOrder(t, &wire.recorder))
	once(t, &wire.recorder)
}
