package kafka

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/internal/transport/keyqueue"
)

func TestAProcessHasThePermitUntilItsSubscriberCloses(t *testing.T) {
	t.Parallel()
	topic, permit := testkit.Topic(t, 1), transport.NewTopicPermit()
	testkit.Produce(t, &kgo.Record{Topic: topic})
	subscriber, err := NewSubscriber(SubscriberConfig{Connection: Connection{Brokers: testkit.Kafka(t)}, Parallelism: 1}, nil)
	require.NoError(t, err)
	messages, err := transport.Consumer{TopicPermit: permit}.Subscribe(t.Context(), subscriber, topic)
	require.NoError(t, err)
	testkit.Receive(t, messages).Ack()
	require.Equal(t, transport.PermitState{Applies: true}, permit.State())
	require.NoError(t, subscriber.Close())
	require.True(t, permit.State().Away)
}

func TestAProcessLosesThePermitWithItsPartition(t *testing.T) {
	s := &groupSubscription{permit: transport.NewTopicPermit(), workers: keyqueue.NewWorkers(keyqueue.Config{}), stored: &storedOffsets{}}
	s.beginReading(0)
	s.take([]int32{0})
	require.True(t, s.permit.State().Away)
}

func TestNoPermitAppliesToATopicWithTwoPartitions(t *testing.T) {
	t.Parallel()
	second := &groupSubscription{permit: transport.NewTopicPermit()}
	second.beginReading(1)
	require.False(t, second.permit.State().Applies)

	first := &groupSubscription{permit: transport.NewTopicPermit(), topic: testkit.Topic(t, 2), client: testkit.Client(t), config: SubscriberConfig{MetadataMaxAge: time.Second}}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	first.countPartitions(ctx)
	require.False(t, first.permit.State().Applies)
}
