package kafka_test

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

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

// The client reports the refusal only once. Here it comes with the records that a full partition keeps before its pause.
func TestARefusedPartitionBeginsWhileAnotherIsFull(t *testing.T) {
	t.Parallel()
	cluster, broker := faulty(t)
	topic := newTopic(t, broker, 2, nil)
	produceTo := func(partition int32, n int) {
		records := make([]*kgo.Record, n)
		for i := range records {
			records[i] = &kgo.Record{Topic: topic, Partition: partition, Key: []byte("k"), Value: []byte{byte(partition)}}
		}
		produceRaw(t, broker, records...)
	}
	const brief = 200 * time.Millisecond
	messages := subscribe(t, subscriber(t, broker, kafka.SubscriberConfig{
		ConsumerGroup: group(), MetadataMaxAge: brief, HandOverTimeout: brief, CloseTimeout: brief,
	}), topic)
	produceTo(1, 1)
	testkit.Receive(t, messages).Ack()

	asked := make(chan bool, 1)
	filling, filled := context.WithCancel(t.Context())
	defer filled()
	refuseOffsetFetch(cluster, 2, func() {
		asked <- true
		<-filling.Done()
	})
	_, err := admin(t, broker).UpdatePartitions(t.Context(), 3, topic)
	require.NoError(t, err)
	testkit.Receive(t, asked)
	produceTo(0, 1000)
	testkit.Receive(t, messages) // stays unanswered, so the partition stays full
	filled()

	produceTo(2, 1)
	for testkit.Receive(t, messages).Payload[0] != 2 {
		t.Log("another partition has begun again")
	}
}
