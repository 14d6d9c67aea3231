package status_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/status/topicinfo"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestUnreadSince(t *testing.T) {
	topic, now := testkit.Topic(t, 3), time.Now().Truncate(time.Second)
	client, err := kgo.NewClient(kgo.SeedBrokers(testkit.Kafka(t)...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	require.NoError(t, err)
	defer client.Close()
	hoursAgo := func(n int) time.Time { return now.Add(-time.Duration(n) * time.Hour) }
	for partition, ages := range [][]int{{90, 50, 1}, {70, 0}} {
		for _, age := range ages {
			record := &kgo.Record{Topic: topic, Partition: int32(partition), Timestamp: hoursAgo(age)}
			require.NoError(t, client.ProduceSync(t.Context(), record).FirstErr())
		}
	}
	for name, c := range map[string]struct {
		next map[int32]int64
		want time.Time
	}{
		"no commit":             {nil, hoursAgo(90)},
		"two partitions behind": {map[int32]int64{0: 1, 1: 0}, hoursAgo(70)},
		"one partition behind":  {map[int32]int64{0: 1, 1: 2}, hoursAgo(50)},
		"a moment behind":       {map[int32]int64{0: 3, 1: 1}, now},
		"a commit past the end": {map[int32]int64{0: 3, 1: 9}, hoursAgo(70)},
		"all read":              {map[int32]int64{0: 3, 1: 2}, time.Time{}},
	} {
		since, err := topicinfo.UnreadSince(t.Context(), client, topic, c.next)
		require.NoError(t, err, name)
		require.WithinDuration(t, c.want, since, 0, name)
	}
	since, err := topicinfo.UnreadSince(t.Context(), client, topic+".absent", nil)
	require.NoError(t, err)
	require.Zero(t, since)
}
