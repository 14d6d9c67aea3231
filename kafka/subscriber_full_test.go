//go:build full

package kafka_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

// Two partitions have large records, and each may use half of the byte limit. A stalled partition does not block the other.
func TestBytesInFlightAreBoundedForEachPartition(t *testing.T) {
	topic := newTopic(t, shared, 2, nil)
	const records, size, bound = 100, 20_000, 400_000
	for i := range records {
		produceRaw(t, shared,
			&kgo.Record{Topic: topic, Partition: 0, Key: fmt.Append(nil, i), Value: noise(size)},
			&kgo.Record{Topic: topic, Partition: 1, Key: fmt.Append(nil, i), Value: noise(size)})
	}
	s := subscriber(t, shared, kafka.SubscriberConfig{Parallelism: 100, MaxInFlight: 10_000, MaxInFlightBytes: bound, CloseTimeout: time.Millisecond})
	messages := subscribe(t, s, topic)
	held := map[int32][]*message.Message{}
	taken := func(msg *message.Message) {
		d, _ := event.DeliveryFromContext(msg.Context())
		held[d.Partition] = append(held[d.Partition], msg)
	}
	inFlight := func() (least, most int64) {
		all := stats(t, s)
		if len(all) != 2 {
			return 0, 0
		}
		return min(all[0].InFlightBytes, all[1].InFlightBytes), max(all[0].InFlightBytes, all[1].InFlightBytes)
	}
	require.Eventually(t, func() bool { least, _ := inFlight(); return least >= bound/2 }, 30*time.Second, 10*time.Millisecond)
	const over = bound/4 + size // what is fetched at once
	testkit.Never(t, func() bool { _, most := inFlight(); return most > bound/2+over+10_000 }, 500*time.Millisecond, 20*time.Millisecond)
	for len(held[0]) == 0 || len(held[1]) < records {
		taken(testkit.Receive(t, messages))
		for _, msg := range held[1] {
			msg.Ack()
		}
	}
	for n := len(held[0]); n < records; n++ {
		for _, msg := range held[0] {
			msg.Ack()
		}
		taken(testkit.Receive(t, messages))
	}
	for _, msg := range held[0] {
		msg.Ack()
	}
	require.Eventually(t, func() bool { _, most := inFlight(); return most == 0 }, 30*time.Second, 10*time.Millisecond)
}

func TestATopicThatIsMadeAnewWhileItIsSubscribedToIsReadOn(t *testing.T) {
	t.Parallel()
	for _, name := range []string{group(), ""} {
		_, broker := faulty(t)
		topic := newTopic(t, broker, 1, nil)
		s := subscriber(t, broker, kafka.SubscriberConfig{ConsumerGroup: name, MetadataMaxAge: 200 * time.Millisecond})
		messages := subscribe(t, s, topic)
		p, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: broker}, nil)
		closed(t, p, err)
		require.NoError(t, p.Publish(topic, keyed("k", 0, 2)...))
		require.Equal(t, numbers(0, 2), bodies(t, messages, 2))

		client := admin(t, broker)
		_, err = client.DeleteTopic(t.Context(), topic)
		require.NoError(t, err)
		_, err = client.CreateTopic(t.Context(), 1, 1, nil, topic)
		require.NoError(t, err)
		require.Eventually(t, func() bool { return p.Publish(topic, keyed("k", 2, 2)...) == nil }, 30*time.Second, 100*time.Millisecond)
		require.Equal(t, numbers(2, 2), bodies(t, messages, 2), "group %q", name)
	}
}
