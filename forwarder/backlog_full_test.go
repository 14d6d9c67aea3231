//go:build full

package forwarder_test

import (
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/outbox"
)

func TestBigEventsDoNotFillTheMemory(t *testing.T) {
	db := testkit.Migrated(t)
	const events, bound = 64, 4
	bigEvents(t, func(statement string, args ...any) { testkit.Exec(t, db, statement, args...) }, events)
	var mu sync.Mutex
	var given, most int
	wire := &sendQueues{}
	wire.before = func(msgs []*message.Message) {
		mu.Lock()
		defer mu.Unlock()
		given += len(msgs)
		most = max(most, given-receipts(t, db))
	}
	config := quick()
	config.MaxUnsettledBytes = bound * megabyte
	run(t, db, wire, config)
	settled(t, db)
	require.Len(testkit.Promise(t), wire.ids(), events)
	once(t, &wire.recorder)
	require.LessOrEqual(t, most, bound+1, "megabytes read and without a receipt")
}

// Late ones count as well.
func TestBigLateEventsDoNotFillTheMemory(t *testing.T) {
	db := testkit.Migrated(t)
	const events, bound = 30, 3
	tx, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	bigEvents(t, func(statement string, args ...any) {
		testkit.Exec(t, tx, statement, args...)
	}, events)
	publish(t, db, "others", firstVersions(1, 300)...)
	wire := &sendQueues{}
	sent, err := newForwarder(t, db, wire, forwarder.Config{}).RunOnce(t.Context(), 1000)
	require.NoError(t, err)
	require.Equal(t, 300, sent)
	require.NoError(t, tx.Commit())

	var mu sync.Mutex
	var given, most int
	wire.before = func(msgs []*message.Message) {
		mu.Lock()
		defer mu.Unlock()
		given += len(msgs)
		most = max(most, given-(receipts(t, db)-300))
	}
	config := quick()
	config.MaxUnsettledBytes = bound * megabyte
	f := run(t, db, wire, config)
	settled(t, db)
	require.EqualValues(t, events, f.Stats().Late)
	require.LessOrEqual(t, most, bound+1)
	once(t, &wire.recorder)
}

// Blocked events do not fill the relay's memory. Events that arrive during their release stay behind them.
func TestManyFollowersNeitherFillTheMemoryNorAreOvertaken(t *testing.T) {
	db := testkit.Migrated(t)
	const followers = 5000
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, aggregate_type, aggregate_id, aggregate_version, partition_key)
		select format('order-1-%s', n), 'orders', 'order', '1', n, '1' from generate_series(1, $1) n`, followers)
	wire := &sendQueues{}
	wire.set(refusing("order-1-1"))
	config := outbox.SubscriberConfig{PollInterval: 20 * time.Millisecond, MaxAttempts: 1, MaxUnsettled: 1000}
	f := run(t, db, wire, config)
	eventually(t, func() bool { return f.Stats().Blocked == followers-1 }, "followers are not parked")
	publish(t, db, "orders", firstVersions(2, 300)...)
	eventually(t, func() bool { return receipts(t, db) == 299 }, "others wait")
	wire.set(nil)
	changes, err := operator(t, db).Retry(t.Context(), of("order-1-1"))
	done(t, changes, err)
	for version := followers + 1; version <= followers+100; version++ {
		publish(t, db, "orders", orderEvent(1, version))
	}
	settled(t, db)
	require.Equal(testkit.Promise(t), followers+100+299, inOrder(t, &wire.recorder))
	once(t, &wire.recorder)
	cleared(t, db)
}

func TestManyScheduledEventsThatAreDueAtOnceAreSentOnce(t *testing.T) {
	both(t, func(t *testing.T, publisher message.Publisher, wire *recorder) {
		db := testkit.Migrated(t)
		config := quick()
		config.MaxUnsettled = 300
		run(t, db, publisher, config)
		testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key, deliver_at)
			select 'e-' || n, 'orders', n % 70, now() + interval '1 s' from generate_series(1, 1000) n`)
		eventually(t, func() bool { return parkedRows(t, db, "scheduled") > 0 }, "nothing is scheduled")
		publish(t, db, "orders", versions(1, 1, 5)...)
		settled(t, db)
		require.Len(testkit.Promise(t), wire.ids(), 1005)
		once(t, wire)
		require.Zero(t, sentEarly(t, db))
		cleared(t, db)
	})
}

// A topic that is unavailable can be paused, comes back meanwhile, and is not sent to before it is resumed.
func TestAnUnavailableTopicThatIsPausedWaitsToBeResumed(t *testing.T) {
	t.Parallel()
	both(t, func(t *testing.T, publisher message.Publisher, wire *recorder) {
		db := testkit.Migrated(t)
		publish(t, db, "orders", versions(1, 1, 5)...)
		wire.set(without("orders"))
		run(t, db, publisher, quick())
		eventually(t, func() bool { return lanesHeld(t, db, "orders", "unavailable") == 64 }, "it is not held")
		o := operator(t, db)
		require.NoError(t, o.Pause(t.Context(), topicPaused("orders"), false))
		eventually(t, func() bool { return lanesHeld(t, db, "orders", "paused") == 64 }, "it is not paused")
		wire.set(nil)
		obeyed(t, db)
		obeyed(t, db)
		require.Empty(t, wireOf(wire, "1"))
		wire.set(without("orders"))
		require.NoError(t, o.Resume(t.Context(), topicPaused("orders"), false))
		eventually(t, func() bool { return lanesHeld(t, db, "orders", "unavailable") == 64 }, "it is not held again")
		wire.set(nil)
		settled(t, db)
		allInOrder(t, wire, 1, 5)
		cleared(t, db)
	})
}

// Each publish takes three times the lease, on two relays. Leases are renewed during the publish, so no shard changes hands, and
// no key is published by both at once.
func TestAPublishLongerThanTheLeaseCostsNoShard(t *testing.T) {
	db := testkit.Migrated(t)
	db.SetMaxOpenConns(40)
	publish(t, db, "orders", firstVersions(1, 20)...)
	publish(t, db, "orders", orderEvent(1, 2), orderEvent(2, 2))
	config := short()
	config.Lease = 2 * time.Second
	config.BatchSize, config.MaxInFlight = 100, 4
	var mutex sync.Mutex
	publishing := map[string]int{} // key -> relay
	seen := map[string]int{}
	slow := func(relay int) *sendQueues {
		return &sendQueues{before: func(msgs []*message.Message) {
			mutex.Lock()
			for _, msg := range msgs {
				key, _ := event.Key(msg)
				if other, taken := publishing[key]; taken && other != relay {
					t.Errorf("key %s is published by both relays", key)
				}
				publishing[key] = relay
				seen[msg.Metadata[event.IDKey]]++
			}
			mutex.Unlock()
			<-time.After(3 * config.Lease)
			mutex.Lock()
			defer mutex.Unlock()
			for _, msg := range msgs {
				key, _ := event.Key(msg)
				delete(publishing, key)
			}
		}}
	}
	first := run(t, db, slow(1), config)
	second := run(t, db, slow(2), config)
	sharing(t, db, 32, 32)
	publish(t, db, "orders", firstVersions(101, 140)...)
	settled(t, db)
	require.Zero(t, first.Stats().Takeovers+second.Stats().Takeovers)
	require.Zero(t, first.Stats().Fenced+second.Stats().Fenced)
	mutex.Lock()
	defer mutex.Unlock()
	require.Len(testkit.Promise(t), seen, 62)
	for id, n := range seen {
		require.Equal(t, 1, n, id)
	}
}
