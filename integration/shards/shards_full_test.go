//go:build full

package shards_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestTwoDatabasesSurviveKillsAndHaveTheirProofsAndOneTrace(t *testing.T) {
	const ordersEach = 600 // of each tenant; a database has two tenants
	s := newSystem(t)
	kill := map[string]func(){}
	for _, name := range []string{"billing", "east", "west"} {
		kill[name] = s.start(name, ordersEach)
	}
	// Each process is killed twice, as soon as it has done more work.
	work, done := map[string]string{"east": sent, "west": sent, "billing": billed}, map[string]int{}
	for kills := map[string]int{}; kills["east"]+kills["west"]+kills["billing"] < 6; {
		var name string
		require.Eventually(t, func() bool {
			for name = range work {
				if kills[name] < 2 && testkit.Scan[int](t, s.db[name], work[name]) > done[name] {
					return true
				}
			}
			return false
		}, patience, tick, "kills: %v", kills)
		kill[name]()
		kills[name]++
		done[name] = min(testkit.Scan[int](t, s.db[name], work[name]), 2*ordersEach-1)
		t.Logf("%s was killed after %d events", name, done[name])
		kill[name] = s.start(name, ordersEach)
	}
	s.await("east", sent, 2*ordersEach)
	s.await("west", sent, 2*ordersEach)
	s.billedOnceInOrder(4 * ordersEach)
	s.balanced("billing")
	for _, shard := range shards {
		require.Equal(testkit.Promise(t), 2*ordersEach, s.balanced(shard).Categories["consumed"], shard)
		id := testkit.Scan[string](t, s.db[shard], "select event_id from millrace.outbox limit 1")
		for _, from := range shards {
			writer := shard
			if from == shard {
				writer = ""
			}
			require.Subset(t, s.trace(from, id), []string{"{" + writer + " sent }", "{billing done invoices}"}, "%s from %s", shard, from)
		}
	}
}
