package kafka_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

// The second partition is empty, so the full one pauses. A fetch has all 1,000 records.
func TestAPausedPartitionKeepsItsFetchedRecordsUnlessMaxInFlightIsSet(t *testing.T) {
	t.Parallel()
	topic := newTopic(t, shared, 2, nil)
	publish(t, topic, keyed("slow", 0, 1000)...)
	inFlight := func(s *kafka.Subscriber) (n int) {
		all, err := s.Stats(t.Context())
		require.NoError(t, err)
		for _, p := range all {
			n += p.InFlight
		}
		return n
	}
	limited := subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: group(), MaxInFlight: 256})
	defer testkit.Receive(t, subscribe(t, limited, topic)).Nack()
	s := subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: group()})
	defer testkit.Receive(t, subscribe(t, s, topic)).Nack()

	testkit.Eventually(t, func() bool { return inFlight(s) == 1000 }, 30*time.Second, 20*time.Millisecond)
	require.Equal(t, 256, inFlight(limited))
}
