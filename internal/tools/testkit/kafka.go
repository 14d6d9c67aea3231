package testkit

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/tools/recording"
)

// kafkaTimeout bounds one call to the broker, however many records it reads.
const kafkaTimeout = time.Minute

// Brokers works like Kafka but returns an error. Use it in TestMain, which has no test to fail.
func Brokers() ([]string, error) { return brokers() }

// Kafka returns the addresses of the test process's broker.
func Kafka(t testing.TB) []string {
	t.Helper()
	addresses, err := brokers()
	require.NoError(t, err, "Kafka for tests")
	return slices.Clone(addresses)
}

// Client returns a client of the test process's broker. The client is closed when the test ends.
func Client(t testing.TB, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	return ClientOn(t, Kafka(t), options...)
}

// ClientOn works like Client, on the given brokers.
func ClientOn(t testing.TB, addresses []string, options ...kgo.Opt) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(append([]kgo.Opt{kgo.SeedBrokers(addresses...)}, options...)...)
	require.NoError(t, err)
	t.Cleanup(client.Close)
	return client
}

// Admin works like Client and returns an administrator's client.
func Admin(t testing.TB) *kadm.Client {
	t.Helper()
	return kadm.NewClient(Client(t))
}

// Produce writes records to the test process's broker. The client chooses their partitions.
func Produce(t testing.TB, records ...*kgo.Record) {
	t.Helper()
	producer := Client(t)
	defer producer.Close()
	require.NoError(t, producer.ProduceSync(t.Context(), records...).FirstErr())
}

// Topic creates a fresh topic and returns once every partition has a leader.
func Topic(t testing.TB, partitions int) string {
	t.Helper()
	return TopicOn(t, Kafka(t), partitions)
}

// TopicOn works like Topic, on the given brokers.
func TopicOn(t testing.TB, addresses []string, partitions int) string {
	t.Helper()
	topic := uniqueName(t, "test", 200)
	MakeTopic(t, addresses, topic, partitions)
	return topic
}

// MakeTopic creates a topic and waits until every partition has a leader. If a topic of that name is being deleted, it waits for
// the deletion first.
func MakeTopic(t testing.TB, addresses []string, topic string, partitions int) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), kafkaTimeout)
	defer cancel()
	admin := kadm.NewClient(ClientOn(t, addresses))
	defer admin.Close()
	for {
		created, err := admin.CreateTopic(ctx, int32(partitions), -1, nil, topic)
		if errors.Is(created.Err, kerr.TopicAlreadyExists) && ctx.Err() == nil {
			continue
		}
		require.NoError(t, err)
		break
	}
	require.Eventually(t, func() bool {
		listed, err := admin.ListTopics(ctx, topic)
		return err == nil && listed[topic].Err == nil && ledPartitions(listed[topic]) == partitions
	}, kafkaTimeout, 10*time.Millisecond, "no leader for %s", topic)
}

func ledPartitions(topic kadm.TopicDetail) int {
	led := 0
	for _, partition := range topic.Partitions {
		if partition.Err == nil && partition.Leader >= 0 {
			led++
		}
	}
	return led
}

// Latecomer returns a broker with an empty topic. The record is written just after the first search by time has found nothing.
func Latecomer(t testing.TB, record *kgo.Record) []string {
	t.Helper()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.SeedTopics(1, record.Topic))
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	producer, searched := ClientOn(t, cluster.ListenAddrs()), false
	cluster.Control(func(request kmsg.Request) (kmsg.Response, error, bool) {
		list, isList := request.(*kmsg.ListOffsetsRequest)
		switch {
		case searched && (isList || request.Key() == kmsg.Fetch.Int16()):
			cluster.DropControl()
			cluster.SleepControl(func() { assert.NoError(t, producer.ProduceSync(t.Context(), record).FirstErr()) })
		case isList:
			searched = list.Topics[0].Partitions[0].Timestamp >= 0
		}
		return nil, nil, false
	})
	return cluster.ListenAddrs()
}

// Group returns an unused consumer group name, so that members from earlier tests cannot delay the group.
func Group(t testing.TB) string {
	t.Helper()
	return uniqueName(t, "group", 90) // it may name a consumer too, whose limit is 100, and a test may add a suffix
}

// Commit commits an offset of partition 0 for a group without members. It waits for the group's coordinator.
func Commit(t testing.TB, group, topic string, offset int64) {
	t.Helper()
	admin := Admin(t)
	defer admin.Close()
	offsets := kadm.Offsets{topic: {0: {Topic: topic, At: offset, LeaderEpoch: -1}}}
	require.Eventually(t, func() bool { return admin.CommitAllOffsets(context.Background(), group, offsets) == nil }, kafkaTimeout, 50*time.Millisecond)
}

// ReadTopic reads a topic from its start to the high watermarks found at the start of the call, without a group, and
// returns the records by partition and offset. Records of unfinished and aborted transactions are included.
func ReadTopic(t testing.TB, topic string) []*kgo.Record {
	t.Helper()
	return ReadTopicOn(t, Kafka(t), topic)
}

// ReadTopicOn works like ReadTopic, on the given brokers.
func ReadTopicOn(t testing.TB, addresses []string, topic string) []*kgo.Record {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), kafkaTimeout)
	defer cancel()
	var records []*kgo.Record
	err := recording.ScanTopic(ctx, []kgo.Opt{kgo.SeedBrokers(addresses...)}, topic, func(r *kgo.Record) { records = append(records, r) })
	require.NoError(t, err)
	slices.SortStableFunc(records, func(a, b *kgo.Record) int { return cmp.Compare(a.Partition, b.Partition) })
	return records
}

// KillMember leaves a member in the group that answers no more, and a record for it. franz-go closes a static member without a word.
func KillMember(t testing.TB, group, topic, instance string, session time.Duration) {
	t.Helper()
	joined := make(chan struct{}, 1)
	client, err := kgo.NewClient(kgo.SeedBrokers(Kafka(t)...), kgo.ConsumerGroup(group), kgo.ConsumeTopics(topic),
		kgo.InstanceID(instance), kgo.SessionTimeout(session),
		kgo.OnPartitionsAssigned(func(context.Context, *kgo.Client, map[string][]int32) { joined <- struct{}{} }))
	require.NoError(t, err)
	defer client.Close()
	Receive(t, joined)
	require.NoError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: topic}).FirstErr())
}
