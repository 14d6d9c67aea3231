//go:build full && linux

package integration_test

import (
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/service"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

// A broker that cannot write shuts itself down. Nothing is parked, no attempt counts, and once there is room everything is there, in order.
func TestAFullDiskUnderTheBrokerParksAndLosesNothing(t *testing.T) {
	t.Parallel()
	const keys, versions = 20, 20
	s := newSystem(t, 1)
	broker := testkit.StartKafkaAs(t, service.KafkaConfig{Real: true})
	s.brokers = broker.Brokers()
	s.topic = testkit.TopicOn(t, s.brokers, 3)
	config := quick()
	config.MaxAttempts, config.MinHold, config.MaxHold = 2, 100*time.Millisecond, 200*time.Millisecond
	s.relay(s.producer(kafka.PublisherConfig{DeliveryTimeout: 2 * time.Second}), config)
	for version := 1; version <= versions/2; version++ {
		s.versionOf(keys, version)
	}
	s.awaitSent()

	testkit.FillDisk(t, broker.PID(), 1)
	for version := versions/2 + 1; version <= versions; version++ {
		s.versionOf(keys, version)
	}
	s.awaitFor(2*patience, func() bool { return !service.Alive(broker.PID()) })
	require.Positive(t, s.pending())
	require.Zero(t, s.count("select count(*) from millrace.outbox_parked"))
	testkit.RestartKafka(t, broker)
	s.awaitFor(2*patience, func() bool { return s.pending() == 0 })
	require.Zero(t, s.count("select count(*) from millrace.outbox_parked"))
	s.requireTrueReceipts()
	wire := s.wire()
	requireAscending(t, wire)
	slices.Sort(wire)
	require.Len(testkit.Promise(t), slices.Compact(wire), keys*versions)
}
