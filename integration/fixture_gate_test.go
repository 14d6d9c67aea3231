//go:build gate

package integration_test

import (
	"fmt"
	"os"
	"strconv"
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// scale returns the factor for the sizes of tests: MILLRACE_TEST_SCALE, or 1.
func scale(t *testing.T) int {
	t.Helper()
	text := os.Getenv("MILLRACE_TEST_SCALE")
	if text == "" {
		return 1
	}
	n, err := strconv.Atoi(text)
	require.NoError(t, err, "MILLRACE_TEST_SCALE")
	return n
}

// versions commits as many versions of each of the orders, one after another.
func (s *system) versions(orders, versions int) {
	s.t.Helper()
	for version := 1; version <= versions; version++ {
		s.versionOf(orders, version)
	}
}

// versionOf commits one version of each of the orders.
func (s *system) versionOf(orders, version int) {
	messages := make([]*message.Message, orders)
	for order := range messages {
		messages[order] = orderEvent(fmt.Sprintf("order-%d", order), version)
	}
	s.publish(s.topic, messages...)
}

// shares are how many shards each relay owns, by name, the largest first.
func (s *system) shares() []string {
	return s.column(`select count(*)::text from millrace.outbox_shard where relay_id is not null group by relay_id order by count(*) desc`)
}

// requireTrueReceipts compares each receipt with what really is at its place on the topic.
func (s *system) requireTrueReceipts() {
	s.t.Helper()
	receipts := s.column(`select format('%s/%s/%s', kafka_partition, kafka_offset, event_id)
		from millrace.outbox_receipt join millrace.outbox using (shard, position)`)
	places := map[string]bool{}
	for _, record := range testkit.ReadTopicOn(s.t, s.brokers, s.topic) {
		places[fmt.Sprintf("%d/%d/%s", record.Partition, record.Offset, headerOf(record, event.IDKey))] = true
	}
	for _, receipt := range receipts {
		require.True(testkit.Promise(s.t), places[receipt], receipt)
	}
}
