//go:build gate

package forwarder_test

import (
	"database/sql"
	"errors"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// suspected returns an outbox with one event, which the next death of a relay would quarantine.
func suspected(t *testing.T) *sql.DB {
	t.Helper()
	db := testkit.Migrated(t)
	publish(t, db, "orders", orderEvent(1, 1))
	testkit.Exec(t, db, `update millrace.outbox_shard s set takeovers = 4, suspect = o.position, suspect_tries = 1 from millrace.outbox o where o.shard = s.shard`)
	return db
}

func TestAnEventThatItsRelaySurvivesIsNoSuspect(t *testing.T) {
	t.Parallel()
	for name, hangs := range map[string]bool{"the broker is silent": true, "the broker fails": false} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, b := suspected(t), newBarrier()
			wire := &hooked{hook: func(string, *message.Message) { b.pass() }}
			wire.set(func(string, *message.Message) error { return errors.New("not now") })
			run(t, db, wire, quick())
			t.Cleanup(b.open)
			<-b.reached
			if !hangs {
				b.open()
			}
			eventually(t, func() bool {
				return testkit.Scan[int](t, db, `select sum(suspect_tries) from millrace.outbox_shard`) == 0
			}, "it stays a suspect")
		})
	}
}

func TestAnOrderlyStopWithUnansweredEventsIsNoTakeover(t *testing.T) {
	t.Parallel()
	db, b := suspected(t), newBarrier()
	config := quick()
	config.CloseTimeout = instant
	first := run(t, db, &hooked{hook: func(string, *message.Message) { b.pass() }}, config)
	t.Cleanup(b.open)
	<-b.reached
	closed := make(chan error, 1)
	go func() { closed <- first.Close() }()
	eventually(t, func() bool { return testkit.Scan[int](t, db, `select count(*) from millrace.outbox_relay`) == 0 }, "it does not leave")
	b.open()
	require.NoError(t, <-closed)

	second := run(t, db, &recorder{}, quick())
	eventually(t, func() bool { return receipts(t, db)+parkedRows(t, db, "quarantined") > 0 }, "nothing happens")
	require.Equal(t, 1, receipts(t, db))
	require.Zero(t, second.Stats().Takeovers)
}

func TestReleasedShardsAreTakenBeforeTheNextRenewal(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	config := quick()
	config.Lease = time.Hour
	first := run(t, db, &recorder{}, config)
	sharing(t, db, 64)
	config.DirectURL = dsn
	run(t, db, &recorder{}, config)
	eventually(t, func() bool {
		return testkit.Scan[bool](t, db, `select (select count(*) from millrace.outbox_relay) = 2
			and exists (select from pg_stat_activity where datname = current_database() and state = 'idle' and query like 'listen %')`)
	}, "the second relay does not listen")
	obeyed(t, db)
	stop(t, first)
	publish(t, db, "orders", firstVersions(1, 100)...)
	settled(t, db)
}

func TestManyHeldTopicsDoNotStopOthersAndOutliveTheirRelay(t *testing.T) {
	t.Parallel()
	const topics, healthy = 1000, 5000
	db := testkit.Migrated(t)
	write := func(version int) {
		testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, aggregate_type, aggregate_id, aggregate_version, partition_key)
			select format('order-%s-%s', n, $1::int), case when n <= $2 then 'missing-' || n else 'orders' end, 'order', n, $1, n
			from generate_series(1, $3::int) n`, version, topics, topics+healthy)
	}
	var created atomic.Bool
	wire := &sendQueues{}
	wire.set(func(topic string, msg *message.Message) error {
		if topic == "orders" || created.Load() {
			return nil
		}
		return without(topic)(topic, msg)
	})
	write(1)
	first := run(t, db, wire, quick())
	eventually(t, func() bool {
		return testkit.Scan[int](t, db, `select count(distinct topic) from millrace.outbox_lane where held`) == topics
	}, "they are not held")
	require.Less(t, testkit.Scan[int](t, db, `select count(*) from millrace.outbox_lane`), 3*topics, "not one for each topic and shard")
	stop(t, first)

	config := quick()
	config.SweepInterval = time.Second
	second := run(t, db, wire, config)
	write(2)
	eventually(t, func() bool { return wire.count() == 2*healthy && second.Stats().Sweeps > 0 }, "others wait")
	created.Store(true)
	settled(t, db)
	require.Equal(testkit.Promise(t), 2*(topics+healthy), inOrder(t, &wire.recorder))
	once(t, &wire.recorder)
	require.Zero(t, second.Stats().Swept)
	cleared(t, db)
}
