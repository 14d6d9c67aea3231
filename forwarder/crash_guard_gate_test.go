//go:build gate

package forwarder_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// The relay reads and sends nothing but the deadly event, so only its takeovers can raise the guard.
func TestALateOrParkedEventThatTakesRelaysDownIsQuarantined(t *testing.T) {
	const insert = `insert into millrace.outbox (event_id, topic, partition_key) values ($1, 'orders', 'key')`
	const park = `insert into millrace.outbox_parked (shard, position, event_id, topic, partition_key, state, blocks, due_at)
		select shard, position, event_id, topic, partition_key, %s from millrace.outbox where event_id = 'deadly'`
	for name, after := range map[string]string{
		"late":      "",
		"scheduled": fmt.Sprintf(park, "'scheduled', false, millrace.clock()"),
		"retrying":  fmt.Sprintf(park, "'retrying', true, millrace.clock()"),
		"released":  fmt.Sprintf(park, "'blocked', true, null"),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, dsn := testkit.MigratedDatabase(t)
			d := newDeadly("deadly")
			slow := testkit.Begin(t, db)
			testkit.Exec(t, slow, insert, "deadly")
			testkit.Exec(t, db, insert, "harmless")
			first := run(t, db, d, quick())
			settled(t, db)
			stop(t, first)
			if after != "" {
				testkit.Exec(t, slow, after)
			}
			require.NoError(t, slow.Commit())
			deaths := relayUntil(t, db, dsn, d, short(), crashers, func() bool { return parkedRows(t, db, "quarantined") == 1 })
			require.Greater(t, deaths, 2, "an accident is no reason")
		})
	}
}

func TestAReleasedFollowerThatTakesRelaysDownBlocksOnlyLaterEvents(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	publish(t, db, "orders", versions(1, 1, 5)...)
	testkit.Exec(t, db, `insert into millrace.outbox_parked (shard, position, event_id, topic, partition_key, state, blocks)
		select shard, position, event_id, topic, partition_key, 'blocked', true from millrace.outbox order by position`)
	d := newDeadly("order-1-3")
	relayUntil(t, db, dsn, d, short(), crashers, func() bool { return parkedRows(t, db, "quarantined") == 1 && pending(t, db) == 3 })
	require.Equal(t, "quarantined", parkedState(t, db, "order-1-3"))
	require.Equal(testkit.Promise(t), 2, inOrder(t, &d.recorder))
}
