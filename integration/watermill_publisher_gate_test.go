//go:build gate

package integration_test

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// parallelRelay runs a relay that sends 64 keys at a time through watermill-kafka's publisher.
func (s *system) parallelRelay(acknowledged func(id string)) *forwarder.Forwarder {
	s.t.Helper()
	publisher, err := newWatermillPublisher(s.brokers, acknowledged)
	require.NoError(s.t, err)
	s.t.Cleanup(func() { require.NoError(s.t, publisher.Close()) })
	config := quick()
	config.Lease, config.BatchSize = 6*time.Second, 500
	config.MinBackoff, config.MaxBackoff, config.MaxHold = 10*time.Millisecond, 100*time.Millisecond, time.Second
	f, err := forwarder.NewForwarder(s.db, publisher, forwarder.Config{Outbox: config, Parallelism: 64}, s.logs)
	require.NoError(s.t, err)
	testkit.Run(s.t, f)
	return f
}

// awaitAllInOrder waits for all receipts, and asserts that the topic has each key's events in order.
func (s *system) awaitAllInOrder() {
	s.t.Helper()
	s.awaitSent()
	wire := s.wire()
	requireAscending(s.t, wire)
	require.Len(testkit.Promise(s.t), testkit.FirstCopies(wire), s.count("select count(*) from millrace.outbox"))
}

// Kafka refuses the whole record batch, and so also the events that travel with the large one.
func TestParallelKeysKeepTheirOrderThroughARefusedEvent(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 3)
	s.limitTopic("50000")
	large := orderEvent("large", 2)
	large.Payload = []byte(strings.Repeat("x", 60_000))
	s.publish(s.topic, orderEvent("large", 1), large, orderEvent("large", 3))
	s.versions(200, 10)
	f := s.parallelRelay(func(string) {})
	s.await(func() bool { return s.pending() == 2 && f.Stats().Blocked > 0 })
	require.Equal(t, []string{"large-v2", "large-v3"}, s.column("select event_id from millrace.outbox_parked order by entry"))
	s.limitTopic("1048588")
	s.awaitAllInOrder()
}

func TestParallelKeysKeepTheirOrderThroughAKill(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 3)
	s.versions(200, 10)
	s.startRelay(relayOrder{Lease: 2 * time.Second, BatchSize: 500, Parallelism: 64, KillAfter: "order-100-v5"}).await(s, syscall.SIGKILL)
	require.Positive(t, s.pending())
	s.parallelRelay(func(string) {})
	s.awaitAllInOrder()
}
