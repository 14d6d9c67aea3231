package kafka_test

import (
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

func TestAThousandTopicsStartWithOneProducerID(t *testing.T) {
	t.Parallel()
	cluster, connection := faulty(t)
	for n := range 1000 {
		require.NoError(t, cluster.CreateTopic(fmt.Sprint("t", n), 1, nil))
	}
	var ids, all atomic.Int32
	p := newPublisher(t, kafka.PublisherConfig{Connection: tapped(connection, func(key kmsg.Key, _ []byte) fate {
		if all.Add(1); key == kmsg.InitProducerID {
			ids.Add(1)
		}
		return passed
	})})
	began := time.Now()
	var sent []func() []result
	for n := range 1000 {
		sent = append(sent, start(t.Context(), t, p, fmt.Sprint("t", n), 1, keyed("k", 0, 1)...))
	}
	for _, wait := range sent {
		acknowledged(t, wait())
	}
	t.Log(all.Load(), "requests in", time.Since(began))
	require.EqualValues(t, 1, ids.Load())
}

func TestPartitionNeverGetsItsOldProducerIDBack(t *testing.T) {
	t.Parallel()
	cluster, connection := faulty(t)
	p, topic := newPublisher(t, kafka.PublisherConfig{Connection: connection}), newTopic(t, connection, 1, nil)
	require.NoError(t, p.Publish(topic, keyed("k", 0, 1)...))
	cluster.ControlKey(kmsg.Produce.Int16(), func(request kmsg.Request) (kmsg.Response, error, bool) {
		response := request.ResponseKind().(*kmsg.ProduceResponse)
		response.Topics = []kmsg.ProduceResponseTopic{{
			Topic: topic, TopicID: request.(*kmsg.ProduceRequest).Topics[0].TopicID,
			Partitions: []kmsg.ProduceResponseTopicPartition{{ErrorCode: kerr.UnknownProducerID.Code}},
		}}
		return response, nil, true
	})
	require.NoError(t, p.Publish(topic, keyed("k", 1, 1)...))
	require.Equal(testkit.Promise(t), numbers(0, 2), payloads(t, connection, topic))
}
