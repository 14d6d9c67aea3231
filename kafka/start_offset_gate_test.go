//go:build gate

package kafka_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/kafka"
)

// StartNewest skips only existing records. It must not skip later records in an added partition, or records written
// between two members.
func TestPartitionAddedLaterIsReadFromItsStart(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"", group()} {
		for _, start := range []kafka.StartPosition{kafka.StartOldest, kafka.StartNewest} {
			topic := newTopic(t, shared, 1, nil)
			s := subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: name, Start: start, MetadataMaxAge: 300 * time.Millisecond})
			messages := subscribe(t, s, topic)
			assigned(t, s, 1)
			_, err := admin(t, shared).CreatePartitions(t.Context(), 2, topic)
			require.NoError(t, err)
			awaitPartitions(t, admin(t, shared), topic, 3)
			produceRaw(t, shared, &kgo.Record{Topic: topic, Partition: 1, Value: []byte("1")}, &kgo.Record{Topic: topic, Partition: 2, Value: []byte("2")})
			require.ElementsMatch(t, []string{"1", "2"}, bodies(t, messages, 2), "group %q, %s", name, start)
			require.NoError(t, s.Close())
		}
	}
}
