//go:build full

package kafka_test

import (
	"slices"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/tools/service"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

func TestRequestLimitOfApacheKafkaIsFound(t *testing.T) {
	t.Parallel()
	broker := testkit.StartKafkaAs(t, service.KafkaConfig{Real: true, Settings: map[string]string{"socket.request.max.bytes": "40000"}})
	sendsAroundARequestLimit(t, kafka.Connection{Brokers: broker.Brokers()})
}

func TestFrozenFollowerDelaysOnlyItsOwnTopic(t *testing.T) {
	t.Parallel()
	nodes := testkit.StartKafkaNodes(t, 3)
	connection := kafka.Connection{Brokers: nodes[0].Brokers()}
	client, err := connection.NewClient(nil)
	require.NoError(t, err)
	defer client.Close()
	request := kmsg.NewPtrCreateTopicsRequest()
	for topic, replicas := range map[string][]int32{"slow": {1, 3}, "quick": {1, 2}} {
		request.Topics = append(request.Topics, kmsg.CreateTopicsRequestTopic{
			Topic: topic, NumPartitions: -1, ReplicationFactor: -1,
			ReplicaAssignment: []kmsg.CreateTopicsRequestTopicReplicaAssignment{{Replicas: replicas}},
		})
	}
	p := newPublisher(t, kafka.PublisherConfig{Connection: connection})
	for _, topic := range request.Topics {
		require.Eventually(t, func() bool { // every broker has to register first
			_, err := request.RequestWith(t.Context(), client)
			return err == nil && p.Publish(topic.Topic, keyed("k", 0, 1)...) == nil
		}, time.Minute, 100*time.Millisecond)
	}

	require.NoError(t, syscall.Kill(nodes[2].PID(), syscall.SIGSTOP))
	thaw := func() { require.NoError(t, syscall.Kill(nodes[2].PID(), syscall.SIGCONT)) }
	defer thaw()
	slow := make(chan error, 1)
	go func() { slow <- p.Publish("slow", keyed("k", 1, 10)...) }()
	var waits []time.Duration
	for frozen := time.Now(); time.Since(frozen) < 3*time.Second; {
		began := time.Now()
		require.NoError(t, p.Publish("quick", keyed("k", len(waits)+1, 1)...))
		waits = append(waits, time.Since(began))
	}
	require.Empty(t, slow, "a repeated batch still waits for the follower")
	require.Greater(t, len(waits), 3, "the other topic continues")
	slices.Sort(waits)
	t.Logf("%d messages: median %s, p99 %s, slowest %s", len(waits), waits[len(waits)/2], waits[len(waits)*99/100], waits[len(waits)-1])
	thaw()
	require.NoError(t, <-slow)
	require.Equal(testkit.Promise(t), numbers(0, 11), payloads(t, connection, "slow"))
}
