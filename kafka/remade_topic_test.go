package kafka_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

// The client asks a group once where a partition that was just assigned begins, and drops the partition if that is refused.
func TestARefusalToSayWhereAPartitionBeginsDoesNotStopIt(t *testing.T) {
	t.Parallel()
	cluster, broker := faulty(t)
	topic := newTopic(t, broker, 1, nil)
	refuseOffsetFetch(cluster, 0, func() {})
	messages := subscribe(t, subscriber(t, broker, kafka.SubscriberConfig{ConsumerGroup: group(), MetadataMaxAge: 200 * time.Millisecond}), topic)
	p, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: broker}, nil)
	closed(t, p, err)
	require.NoError(t, p.Publish(topic, keyed("k", 0, 1)...))
	require.Equal(t, numbers(0, 1), bodies(t, messages, 1))
}

// refuseOffsetFetch has the coordinator refuse once to say where one partition begins. It reports no commit for the others.
// The answer waits until hold has returned.
func refuseOffsetFetch(cluster *kfake.Cluster, number int32, hold func()) {
	cluster.ControlKey(int16(kmsg.OffsetFetch), func(request kmsg.Request) (kmsg.Response, error, bool) {
		cluster.SleepControl(hold)
		r := request.(*kmsg.OffsetFetchRequest)
		response := r.ResponseKind().(*kmsg.OffsetFetchResponse)
		for _, g := range r.Groups {
			refused := kmsg.NewOffsetFetchResponseGroup()
			refused.Group = g.Group
			for _, asked := range g.Topics {
				of := kmsg.NewOffsetFetchResponseGroupTopic()
				of.Topic, of.TopicID = asked.Topic, asked.TopicID
				for _, n := range asked.Partitions {
					partition := kmsg.NewOffsetFetchResponseGroupTopicPartition()
					partition.Partition, partition.Offset = n, -1
					if n == number {
						partition.ErrorCode = kerr.TopicAuthorizationFailed.Code
					}
					of.Partitions = append(of.Partitions, partition)
				}
				refused.Topics = append(refused.Topics, of)
			}
			response.Groups = append(response.Groups, refused)
		}
		return response, nil, true // once
	})
}

// The topic was recreated. A member that had not noticed has committed an offset of the old topic.
func TestAnOffsetPastTheEndSkipsNothing(t *testing.T) {
	t.Parallel()
	for _, epoch := range []int32{-1, 0} {
		_, broker := faulty(t)
		topic, name, p := stale(t, broker, epoch)
		config := kafka.SubscriberConfig{ConsumerGroup: name, CommitInterval: 100 * time.Millisecond}
		s := subscriber(t, broker, config)
		first := testkit.Receive(t, subscribe(t, s, topic))
		require.Zero(t, offset(first))
		first.Ack()
		require.NoError(t, s.Close()) // 1 and 2 are not handled
		require.NoError(t, p.Publish(topic, keyed("k", 3, 9)...))
		first = testkit.Receive(t, subscribe(t, subscriber(t, broker, config), topic))
		require.LessOrEqual(t, offset(first), int64(1))
		first.Ack()
	}
}

// refuseCommit has the coordinator refuse the next commit.
func refuseCommit(cluster *kfake.Cluster) {
	cluster.ControlKey(int16(kmsg.OffsetCommit), func(request kmsg.Request) (kmsg.Response, error, bool) {
		r := request.(*kmsg.OffsetCommitRequest)
		response := r.ResponseKind().(*kmsg.OffsetCommitResponse)
		for _, asked := range r.Topics {
			of := kmsg.NewOffsetCommitResponseTopic()
			of.Topic, of.TopicID = asked.Topic, asked.TopicID
			for _, p := range asked.Partitions {
				partition := kmsg.NewOffsetCommitResponseTopicPartition()
				partition.Partition, partition.ErrorCode = p.Partition, kerr.RebalanceInProgress.Code
				of.Partitions = append(of.Partitions, partition)
			}
			response.Topics = append(response.Topics, of)
		}
		return response, nil, true
	})
}

// stale makes a topic of three records whose group has an offset past its end.
func stale(t *testing.T, broker kafka.Connection, epoch int32) (topic, name string, p *kafka.Publisher) {
	t.Helper()
	topic, name = newTopic(t, broker, 1, nil), group()
	made, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: broker}, nil)
	p = closed(t, made, err)
	require.NoError(t, p.Publish(topic, keyed("k", 0, 3)...))
	commit := kadm.Offsets{}
	commit.AddOffset(topic, 0, 10, epoch)
	require.NoError(t, admin(t, broker).CommitAllOffsets(t.Context(), name, commit))
	return topic, name, p
}

func TestAnOffsetPastTheEndSkipsNothingWhereALeaderDoesNotSayWhereTheEndIs(t *testing.T) {
	t.Parallel()
	cluster, broker := faulty(t)
	topic, name, p := stale(t, broker, 0)
	cluster.ControlKey(int16(kmsg.ListOffsets), func(request kmsg.Request) (kmsg.Response, error, bool) {
		r := request.(*kmsg.ListOffsetsRequest)
		response := r.ResponseKind().(*kmsg.ListOffsetsResponse)
		for _, asked := range r.Topics {
			of := kmsg.NewListOffsetsResponseTopic()
			of.Topic = asked.Topic
			for _, p := range asked.Partitions {
				partition := kmsg.NewListOffsetsResponseTopicPartition()
				partition.Partition, partition.ErrorCode = p.Partition, kerr.OffsetNotAvailable.Code
				of.Partitions = append(of.Partitions, partition)
			}
			response.Topics = append(response.Topics, of)
		}
		return response, nil, true // once, as after an election
	})
	messages := subscribe(t, subscriber(t, broker, kafka.SubscriberConfig{ConsumerGroup: name}), topic)
	require.NoError(t, p.Publish(topic, keyed("k", 3, 1)...))
	first := testkit.Receive(t, messages)
	require.Zero(t, offset(first))
	first.Ack()
}

func TestAnOffsetPastTheEndSkipsNothingWhereTheNewStartWasNotRemembered(t *testing.T) {
	t.Parallel()
	cluster, broker := faulty(t)
	topic, name, p := stale(t, broker, -1)
	refuseCommit(cluster)
	config := kafka.SubscriberConfig{ConsumerGroup: name}
	s := subscriber(t, broker, config)
	first := testkit.Receive(t, subscribe(t, s, topic))
	require.Zero(t, offset(first))
	first.Nack()
	require.NoError(t, s.Close()) // nothing is handled
	require.NoError(t, p.Publish(topic, keyed("k", 3, 9)...))
	first = testkit.Receive(t, subscribe(t, subscriber(t, broker, config), topic))
	require.Zero(t, offset(first))
	first.Ack()
}

// remake deletes a topic and makes it anew.
func remake(t *testing.T, topic string) {
	t.Helper()
	client := admin(t, shared)
	_, err := client.DeleteTopic(t.Context(), topic)
	require.NoError(t, err)
	require.Eventually(t, func() bool {
		_, err := client.CreateTopic(t.Context(), 1, 1, nil, topic)
		return err == nil
	}, 30*time.Second, 100*time.Millisecond)
	awaitPartitions(t, client, topic, 1)
}

func TestAnIdleMemberTakesATopicOverThatWasMadeAnew(t *testing.T) {
	t.Parallel()
	topic, name := newTopic(t, shared, 1, nil), group()
	publish(t, topic, keyed("k", 0, 5)...)
	config := kafka.SubscriberConfig{ConsumerGroup: name, Start: kafka.StartNewest, MetadataMaxAge: 200 * time.Millisecond}
	busy, idle := subscriber(t, shared, config), subscriber(t, shared, config)
	subscribe(t, busy, topic)
	assigned(t, busy, 1)
	messages := subscribe(t, idle, topic)
	require.Eventually(t, func() bool {
		described, err := admin(t, shared).DescribeGroups(t.Context(), name)
		return err == nil && len(described[name].Members) == 2 && described[name].State == "Stable"
	}, 60*time.Second, 50*time.Millisecond)
	if len(stats(t, idle)) > 0 { // which of them has the partition is the group's choice
		busy, messages = idle, subscribe(t, busy, topic)
	}
	remake(t, topic)
	require.NoError(t, busy.Close())
	publish(t, topic, keyed("n", 0, 10)...)
	require.Equal(t, numbers(0, 10), bodies(t, messages, 10))
}

// A new group that begins at the newest remembers where that was, also if its coordinator refuses the first commit.
func TestWhereTheNewestWasIsRememberedAfterARefusedCommit(t *testing.T) {
	t.Parallel()
	cluster, broker := faulty(t)
	topic, name := newTopic(t, broker, 1, nil), group()
	p, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: broker}, nil)
	closed(t, p, err)
	require.NoError(t, p.Publish(topic, keyed("k", 0, 3)...))
	refuseCommit(cluster)
	config := kafka.SubscriberConfig{ConsumerGroup: name, Start: kafka.StartNewest}
	s := subscriber(t, broker, config)
	subscribe(t, s, topic)
	require.Eventually(t, func() bool {
		offsets, err := admin(t, broker).FetchOffsets(t.Context(), name)
		at, there := offsets.Lookup(topic, 0)
		return err == nil && there && at.At == 3
	}, 30*time.Second, 50*time.Millisecond)
	require.NoError(t, s.Close())
	require.NoError(t, p.Publish(topic, keyed("k", 3, 2)...)) // while it is away
	require.Equal(t, numbers(3, 2), bodies(t, subscribe(t, subscriber(t, broker, config), topic), 2))
}
