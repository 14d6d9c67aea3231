//go:build gate

package integration_test

import (
	"fmt"
	"slices"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

// Three relays send small batches. One is ten times slower, and one is killed and replaced while it works. Apart from
// duplicates, each order's versions ascend on the topic.
func TestRelaysThatAreSlowOrKilledReorderNothing(t *testing.T) {
	t.Parallel()
	const orders = 50
	versions := 40 * scale(t)
	s := newSystem(t, 6)
	order := relayOrder{Lease: 2 * time.Second, BatchSize: 5, Pause: 3 * time.Millisecond}
	slow := order
	slow.Pause *= 10
	killed := s.startRelay(order)
	s.startRelay(order)
	s.startRelay(slow)
	s.await(func() bool { return slices.Equal(s.shares(), []string{"22", "21", "21"}) })
	written := make(chan struct{})
	go func() {
		defer close(written)
		s.versions(orders, versions)
	}()
	s.await(func() bool { return s.count("select count(*) from millrace.outbox_receipt") > orders*versions/5 })
	killed.signal(s, syscall.SIGKILL)
	killed.await(s, syscall.SIGKILL)
	s.startRelay(order)
	<-written
	s.awaitFor(3*patience, func() bool { return s.pending() == 0 })
	ids := []string{}
	for _, record := range testkit.ReadTopic(t, s.topic) {
		ids = append(ids, headerOf(record, event.IDKey))
	}
	requireAscending(t, ids)
	slices.Sort(ids)
	require.Len(testkit.Promise(t), slices.Compact(ids), orders*versions)
}

// One of three relays is killed in the middle of its work: the others have its shards when its lease has ended and they have
// looked.
func TestShardsOfAKilledRelayMoveWithinItsLease(t *testing.T) {
	t.Parallel()
	const lease, poll = 3 * time.Second, time.Second
	s := newSystem(t, 6)
	order := relayOrder{Lease: lease, PollInterval: poll}
	killed := s.startRelay(order)
	s.startRelay(order)
	s.startRelay(order)
	s.await(func() bool { return slices.Equal(s.shares(), []string{"22", "21", "21"}) })
	its := s.column("select relay_id::text from millrace.outbox_relay where name like '%:' || $1", fmt.Sprint(killed.cmd.Process.Pid))
	require.Len(t, its, 1)
	s.versions(50, 20)
	killed.signal(s, syscall.SIGKILL)
	began := time.Now()
	s.await(func() bool {
		return s.count("select count(*) from millrace.outbox_shard where relay_id = $1::uuid", its[0]) == 0
	})
	took := time.Since(began)
	t.Logf("lease %s, poll %s: the shards moved after %s", lease, poll, took)
	require.Less(t, took, 2*(lease+poll), "with room for a busy machine")
	s.awaitSent()
	require.Equal(t, []string{"32", "32"}, s.shares())
	requireAscending(t, s.wire())
}

// A relay freezes between the acknowledgement and the receipts. It resumes while its successor sends the same events. It
// reports that once, settles nothing, and leaves the successor's rows unchanged.
func TestStaleRelayDisturbsNoSuccessorAtWork(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	broker := newProxy(t, s.brokers, func(key kmsg.Key, n int) verdict {
		if key == kmsg.Produce && n == 0 {
			return hold
		}
		return pass
	})
	messages, ids := orderEvents(50)
	s.publish(s.topic, messages...)
	stale := s.startRelayProcess(time.Second, syscall.SIGSTOP)
	stale.await(s, syscall.SIGSTOP)
	config := quick()
	config.Lease = 30 * time.Second // nothing of it changes by itself meanwhile
	f := s.relay(s.producer(kafka.PublisherConfig{Connection: kafka.Connection{Brokers: broker.brokers()}, DeliveryTimeout: time.Minute}), config)
	s.await(broker.isFrozen)
	const owner = `select distinct concat_ws(' ', relay_id, claim_id, claim_version) from millrace.outbox_shard join millrace.outbox using (shard)`
	before := s.column(owner)
	require.Len(t, before, 1)

	stale.signal(s, syscall.SIGCONT)
	testkit.Await(t, stale.fenced, patience, "the stale relay never settled")
	require.Equal(t, len(ids), s.pending(), "it settled nothing")
	stale.signal(s, syscall.SIGKILL) // before it is given its share
	stale.await(s, syscall.SIGKILL)
	require.Equal(t, before, s.column(owner), "the successor has its shards and its lease")
	require.Equal(t, 1, s.count("select count(*) from millrace.outbox_relay where lease_until > millrace.clock() and relay_id::text = $1", strings.Fields(before[0])[0]))
	// Either its receipts or a read can meet the takeover first. A later read reports only the shards without events.
	refused := stale.logs.Matching(func(line string) bool {
		return strings.Contains(line, "relay has taken the shards over") && !strings.Contains(line, "events=0")
	})
	require.Len(t, refused, 1, "said once")

	broker.thaw()
	s.awaitSent()
	require.Zero(t, f.Stats().Fenced)
	require.Zero(t, s.count("select count(*) from millrace.outbox_parked"))
	require.Equal(t, []string{"1"}, s.column("select distinct attempts::text from millrace.outbox_receipt"))
	require.Subset(testkit.Promise(t), s.wire(), ids)
}

// A relay is frozen between the broker's acknowledgement and the receipts, for longer than its lease. Another takes over.
// When the first relay resumes, it changes no row.
func TestStaleRelayChangesNothing(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	messages, ids := orderEvents(50)
	s.publish(s.topic, messages...)

	stale := s.startRelayProcess(time.Second, syscall.SIGSTOP)
	stale.await(s, syscall.SIGSTOP)
	require.Equal(t, len(ids), s.pending())

	f := s.relay(s.producer(kafka.PublisherConfig{}), quick())
	s.awaitSent()
	require.NotZero(t, f.Stats().Takeovers)
	state := func() []string {
		return append(s.column("select r::text from millrace.outbox_receipt r order by shard, position"),
			s.column("select concat_ws(' ', shard, relay_id, claim_id, claim_version) from millrace.outbox_shard order by shard")...)
	}
	before := state()

	stale.signal(s, syscall.SIGCONT)
	testkit.Await(t, stale.fenced, patience, "the stale relay never settled") // it tried, and was refused
	require.Subset(t, state(), before[:len(ids)], "every receipt is the successor's")
	require.Len(testkit.Promise(t), s.column("select event_id from millrace.outbox_receipt join millrace.outbox using (shard, position)"), len(ids))
	require.Zero(t, f.Stats().Fenced, "the new owner was not disturbed")

	arrivals := map[string]int{}
	for _, id := range s.wire() {
		arrivals[id]++
	}
	require.Len(testkit.Promise(t), arrivals, len(ids), "nothing lost")
	for id, n := range arrivals {
		require.LessOrEqual(t, n, 2, fmt.Sprint(id))
	}
}
