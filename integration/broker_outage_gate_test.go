//go:build gate

package integration_test

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/outbox"
)

// The broker is killed while writers continue. Writes succeed, nothing is parked or held, and no attempt counts. After the
// restart all events arrive in order, including those behind an event that was refused in the broker's last batch.
func TestDeadBrokerParksNothing(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 3)
	broker := testkit.StartKafka(t)
	s.brokers = broker.Brokers()
	s.topic = testkit.TopicOn(t, s.brokers, 3)
	s.limitTopic("20000") // more than a chunk of ten, less than the large event
	config := quick()
	config.MinHold, config.MaxHold, config.MaxAttempts, config.BatchSize = 200*time.Millisecond, 500*time.Millisecond, 1000, 50
	s.relay(s.producer(kafka.PublisherConfig{DeliveryTimeout: 2 * time.Second, ChunkSize: 10}), config)

	const writers, keys = 4, 5
	stop := make(chan struct{})
	var writing sync.WaitGroup
	written := make([]int, writers)
	for w := range writers {
		writing.Go(func() {
			for version := 1; ; version++ {
				for key := range keys {
					s.publish(s.topic, orderEvent(fmt.Sprintf("%d-%d", w, key), version))
					written[w]++
				}
				select {
				case <-stop:
					return
				case <-time.After(100 * time.Millisecond):
				}
			}
		})
	}
	total := func() int { return s.count(`select count(*) from millrace.outbox`) }
	s.await(func() bool { return s.count(`select count(*) from millrace.outbox_receipt`) > 200 })
	large := event.New("order.changed", []byte(`"`+strings.Repeat("x", 25_000)+`"`), event.Aggregate("order", "large", 1), event.WithID("large-v1"))
	s.publish(s.topic, large, orderEvent("large", 2), orderEvent("large", 3))
	testkit.Kill(t, broker.PID())

	before := total()
	s.await(func() bool { return total() > before+500 }) // writers do not notice
	away := time.NewTimer(6 * time.Second)               // three delivery timeouts
	<-away.C
	require.Zero(t, s.count(`select count(*) from millrace.outbox_parked where partition_key <> 'large'`))
	require.Zero(t, s.count(`select count(*) from millrace.outbox_lane`))
	restarted := testkit.RestartKafka(t, broker)
	require.Equal(t, s.brokers, restarted.Brokers())
	close(stop)
	writing.Wait()
	s.await(func() bool { return s.pending() == 3 })
	require.Equal(t, []string{"large-v1", "large-v2", "large-v3"}, s.column(`select event_id from millrace.outbox_parked order by entry`))
	s.limitTopic("1048588")
	s.awaitSent()

	last := map[string]int{}
	for _, record := range testkit.ReadTopicOn(t, s.brokers, s.topic) {
		id := headerOf(record, event.IDKey)
		order, number, ok := strings.Cut(id, "-v")
		require.True(t, ok, id)
		version, err := strconv.Atoi(number)
		require.NoError(t, err)
		require.LessOrEqual(testkit.Promise(t), version, last[order]+1, "%s: its predecessor is not there yet", id)
		last[order] = max(last[order], version)
	}
	requireNewestLast(t, s.wire())
	sum := 0
	for _, n := range written {
		sum += n
	}
	require.Equal(t, sum+3, total())
	arrived := 0
	for _, version := range last {
		arrived += version
	}
	require.Equal(testkit.Promise(t), sum+3, arrived)
	require.Equal(t, 1, s.count(`select max(attempts) from millrace.outbox_receipt join millrace.outbox using (shard, position) where event_id = 'large-v2'`))
}

// A broker that takes everything and answers nothing: while the relay waits, it holds neither a transaction nor a lock.
// Afterwards everything is delivered, without a restart.
func TestSilentBrokerHoldsNoTransaction(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 1)
	broker := newProxy(t, s.brokers, nil)
	publisher := s.producer(kafka.PublisherConfig{
		Connection: kafka.Connection{Brokers: broker.brokers()}, DeliveryTimeout: 5 * time.Second,
	})
	f := s.relay(publisher, outbox.SubscriberConfig{Lease: 3 * time.Second, PollInterval: 20 * time.Millisecond})
	s.publish(s.topic, orderEvent("before", 1))
	s.awaitSent()

	broker.freeze()
	before := broker.requests(kmsg.Produce)
	s.publish(s.topic, orderEvent("7", 1), orderEvent("8", 1))
	s.await(func() bool { return broker.requests(kmsg.Produce) > before })
	s.await(func() bool {
		require.Zero(t, s.count(`select count(*) from pg_stat_activity where datname = current_database()
			and pid <> pg_backend_pid() and state <> 'idle' and clock_timestamp() - xact_start > interval '2 seconds'`))
		testkit.Exec(t, s.db, "select 1 from millrace.outbox for update nowait")
		return f.Stats().Failed > 0 // the publisher has given up waiting
	})
	require.Equal(t, 2, s.pending())
	require.Zero(t, f.Stats().Fenced)

	broker.thaw()
	broker.cut() // the answers are lost
	s.awaitSent()
	require.Subset(testkit.Promise(t), s.wire(), []string{"before-v1", "7-v1", "8-v1"})
}

// For a while, one answer in five arrives long after the publisher's timeout. Every receipt points to its event's record.
// Afterwards all events are delivered without a restart.
func TestAnswersThatComeTooLateLoseNothing(t *testing.T) {
	t.Parallel()
	const orders = 200
	const timeout = time.Second
	s := newSystem(t, 3)
	slow := time.Now().Add(time.Duration(8*scale(t)) * time.Second)
	broker := newProxy(t, s.brokers, nil)
	broker.delay = func(key kmsg.Key) time.Duration {
		if key == kmsg.Produce && rand.IntN(5) == 0 && time.Now().Before(slow) {
			return timeout + time.Duration(rand.IntN(2000))*time.Millisecond
		}
		return 0
	}
	config := quick()
	config.MinBackoff, config.MaxBackoff, config.BatchSize = 10*time.Millisecond, 100*time.Millisecond, 100
	f := s.relay(s.producer(kafka.PublisherConfig{
		Connection: kafka.Connection{Brokers: broker.brokers()}, DeliveryTimeout: timeout, ChunkSize: 20,
	}), config)
	s.versions(orders, 10*scale(t))
	s.await(func() bool { return f.Stats().Unknown > 0 && time.Now().After(slow) })
	s.requireTrueReceipts()
	s.awaitFor(2*patience, func() bool { return s.pending() == 0 })
	s.requireTrueReceipts()
	wire := s.wire()
	requireAscending(t, wire)
	requireNewestLast(t, wire)
	slices.Sort(wire)
	require.Len(testkit.Promise(t), slices.Compact(wire), s.count("select count(*) from millrace.outbox"))
	require.Zero(t, s.count("select count(*) from millrace.outbox_parked"))
}

// The broker takes connections, says who it is and swallows every record. A relay works on it, and is killed: nothing counts as
// sent. The next relay, with a healthy broker, sends everything.
func TestEventsGivenToASilentBrokerAreNotSent(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 2)
	silent := newProxy(t, s.brokers, func(key kmsg.Key, _ int) verdict {
		if key == kmsg.Produce {
			return swallow
		}
		return pass
	})
	messages, ids := orderEvents(50)
	s.publish(s.topic, messages...)
	other := *s
	other.brokers = silent.brokers()
	relay := other.startRelayProcess(time.Second, 0)
	s.await(func() bool { return silent.requests(kmsg.Produce) > 0 })
	held := time.NewTimer(3 * time.Second) // three leases
	<-held.C
	relay.signal(s, syscall.SIGKILL)
	relay.await(s, syscall.SIGKILL)
	require.Equal(t, len(ids), s.pending())
	require.Zero(t, s.count("select count(*) from millrace.outbox_parked"))
	require.Empty(t, s.wire())

	s.relay(s.producer(kafka.PublisherConfig{}), quick())
	s.awaitSent()
	s.requireSent(ids)
}
