package kafka_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

func TestStartNewestGetsAllOfAnOpenTransaction(t *testing.T) {
	t.Parallel()
	for name, consumerGroup := range map[string]string{"in a group": group(), "without a group": ""} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			topic := newTopic(t, shared, 1, nil)
			produceRaw(t, shared, &kgo.Record{Topic: topic, Value: []byte("old")})
			end := testkit.BeginKafka(t, shared.Brokers, &kgo.Record{Topic: topic, Value: []byte("open")})
			s := subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: consumerGroup, Start: kafka.StartNewest, Parallelism: 1})
			messages := subscribe(t, s, topic)
			require.Eventually(t, func() bool { return len(stats(t, s)) == 1 }, 30*time.Second, 10*time.Millisecond)
			produceRaw(t, shared, &kgo.Record{Topic: topic, Value: []byte("behind")})

			waiting := stats(t, s)[0]
			require.Equal(t, []int64{1, 3, 2, 2}, []int64{waiting.Handled, waiting.End, waiting.Lag, waiting.BehindTransaction})
			end(kgo.TryCommit)
			require.Equal(t, []string{"open", "behind"}, bodies(t, messages, 2))
			require.Zero(t, stats(t, s)[0].BehindTransaction)
		})
	}
}

func TestAnInspectionSeesTheRecordsThatAConsumerMayGet(t *testing.T) {
	t.Parallel()
	topic := newTopic(t, shared, 1, nil)
	testkit.BeginKafka(t, shared.Brokers, &kgo.Record{Topic: topic, Key: []byte("committed")})(kgo.TryCommit)
	testkit.BeginKafka(t, shared.Brokers, &kgo.Record{Topic: topic})(kgo.TryAbort)
	testkit.BeginKafka(t, shared.Brokers, &kgo.Record{Topic: topic, Key: []byte("open")})
	produceRaw(t, shared, &kgo.Record{Topic: topic, Key: []byte("behind")})
	format, err := kafka.InspectTopic(t.Context(), shared, topic, nil)
	require.NoError(t, err)
	require.Equal(t, 3, format.Keys)
	require.Equal(t, 3, format.Records, "the aborted record does not count")
}
