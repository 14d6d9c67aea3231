//go:build full

package kafka_test

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

func TestAbandonedBatchCostsOtherPartitionsNoRecord(t *testing.T) {
	t.Parallel()
	var silent atomic.Bool
	failing, other := newTopic(t, shared, 1, nil), newTopic(t, shared, 1, nil)
	p := newPublisher(t, kafka.PublisherConfig{DeliveryTimeout: 5 * time.Second, Connection: tapped(shared, func(key kmsg.Key, _ []byte) fate {
		if key == kmsg.Produce && silent.Load() {
			return closedAfter
		}
		return passed
	})})
	require.NoError(t, p.Publish(other, keyed("k", 0, 1)...))
	silent.Store(true)
	require.Error(t, p.Publish(failing, keyed("k", 0, 1)...))
	silent.Store(false)
	require.NoError(t, p.Publish(failing, keyed("k", 0, 2)...))
	require.NoError(t, p.Publish(other, keyed("k", 1, 1)...))
	require.Equal(testkit.Promise(t), numbers(0, 2), firsts(payloads(t, shared, failing)))
	require.Equal(testkit.Promise(t), numbers(0, 2), payloads(t, shared, other))
	for _, record := range append(readTopic(t, shared, failing), readTopic(t, shared, other)...) {
		t.Log(record.Topic, "producer", record.ProducerID, "epoch", record.ProducerEpoch)
	}
}
