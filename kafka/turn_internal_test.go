package kafka

import (
	"context"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/internal/transport/chains"
)

func TestAProcessHasTheTurnUntilItsSubscriberCloses(t *testing.T) {
	t.Parallel()
	topic, turn := testkit.Topic(t, 1), transport.NewTurn()
	testkit.Produce(t, &kgo.Record{Topic: topic})
	subscriber, err := NewSubscriber(SubscriberConfig{Connection: Connection{Brokers: testkit.Kafka(t)}, Parallelism: 1}, nil)
	require.NoError(t, err)
	messages, err := transport.Consumer{Turn: turn}.Subscribe(t.Context(), subscriber, topic)
	require.NoError(t, err)
	testkit.Receive(t, messages).Ack()
	require.Equal(t, transport.TurnState{Applies: true}, turn.State())
	require.NoError(t, subscriber.Close())
	require.True(t, turn.State().Away)
}

func TestAProcessLosesTheTurnWithItsPartition(t *testing.T) {
	s := &subscription{turn: transport.NewTurn(), workers: chains.NewWorkers(chains.Config{}), stored: &storedOffsets{}}
	s.beginReading(0)
	s.take([]int32{0})
	require.True(t, s.turn.State().Away)
}

func TestNoTurnAppliesToATopicWithTwoPartitions(t *testing.T) {
	t.Parallel()
	second := &subscription{turn: transport.NewTurn()}
	second.beginReading(1)
	require.False(t, second.turn.State().Applies)

	first := &subscription{turn: transport.NewTurn(), topic: testkit.Topic(t, 2), client: testkit.Client(t), config: SubscriberConfig{MetadataMaxAge: time.Second}}
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	first.countPartitions(ctx)
	require.False(t, first.turn.State().Applies)
}
