//go:build gate

package kafka_test

import (
	"io"
	"math/rand/v2"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

// passingFaults sends 500 messages of one key while connections break and the broker returns transient errors. It
// returns the topic's contents.
func passingFaults(t *testing.T, answers ...*kerr.Error) []string {
	t.Helper()
	cluster, connection := faulty(t)
	require.NoError(t, cluster.CreateTopic("t", 2, nil))
	p, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: connection, ChunkSize: 10}, nil)
	closed(t, p, err)
	for _, answer := range answers {
		cluster.Fault(kfake.Fault{
			Keys: []kmsg.Key{kmsg.Produce}, Err: answer, Count: 3,
			When: func(kmsg.Request) bool { return rand.IntN(6) == 0 },
		})
	}
	drops := 0
	cluster.ControlKey(int16(kmsg.Produce), func(kmsg.Request) (kmsg.Response, error, bool) {
		cluster.KeepControl()
		if drops < 3 && rand.IntN(6) == 0 {
			drops++
			return nil, io.EOF, true
		}
		return nil, nil, false
	})
	for _, r := range produce(t, p, "t", 1, keyed("k", 0, 500)...) {
		require.NoError(t, r.err)
	}
	return payloads(t, connection, "t")
}

func TestPassingFaultsNeitherFailNorDuplicate(t *testing.T) {
	t.Parallel()
	require.Equal(testkit.Promise(t), numbers(0, 500), passingFaults(t, kerr.NotLeaderForPartition, kerr.RequestTimedOut,
		kerr.NotEnoughReplicasAfterAppend, kerr.NotEnoughReplicas, kerr.KafkaStorageError))
}
