package testkit

import (
	"cmp"
	"context"
	"errors"
	"fmt"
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
	producer := client(t, Kafka(t))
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
	admin := kadm.NewClient(client(t, addresses))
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
	cluster.ControlKey(kmsg.ListOffsets.Int16(), func(request kmsg.Request) (kmsg.Response, error, bool) {
		if searched {
			cluster.DropControl()
			cluster.SleepControl(func() { assert.NoError(t, producer.ProduceSync(t.Context(), record).FirstErr()) })
		} else if list, ok := request.(*kmsg.ListOffsetsRequest); ok {
			searched = list.Topics[0].Partitions[0].Timestamp >= 0
		}
		return nil, nil, false
	})
	return cluster.ListenAddrs()
}

// Group returns an unused consumer group name, so that members from earlier tests cannot delay the group.
func Group(t testing.TB) string {
	t.Helper()
	return uniqueName(t, "group", 200)
}

// Commit commits an offset of partition 0 for a group without members. It waits for the group's coordinator.
func Commit(t testing.TB, group, topic string, offset int64) {
	t.Helper()
	admin := kadm.NewClient(client(t, Kafka(t)))
	defer admin.Close()
	offsets := kadm.Offsets{topic: {0: {Topic: topic, At: offset, LeaderEpoch: -1}}}
	require.Eventually(t, func() bool { return admin.CommitAllOffsets(context.Background(), group, offsets) == nil }, kafkaTimeout, 50*time.Millisecond)
}

// ReadTopic reads a topic from offset 0 to the high watermarks found at the start of the call, without a group, and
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
	records, err := readTopic(ctx, client(t, addresses), topic)
	require.NoError(t, err)
	return records
}

func readTopic(ctx context.Context, client *kgo.Client, topic string) ([]*kgo.Record, error) {
	defer client.Close()
	ends, err := kadm.NewClient(client).ListEndOffsets(ctx, topic)
	if err == nil {
		err = ends.Error()
	}
	if err != nil {
		return nil, fmt.Errorf("end offsets of %s: %w", topic, err)
	}
	open := map[int32]int64{} // partition -> high watermark not yet reached
	from := map[int32]kgo.Offset{}
	ends.Each(func(end kadm.ListedOffset) {
		if end.Offset > 0 {
			open[end.Partition] = end.Offset
			from[end.Partition] = kgo.NewOffset().At(0)
		}
	})
	client.AddConsumePartitions(map[string]map[int32]kgo.Offset{topic: from})

	var records []*kgo.Record
	for len(open) > 0 {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			return nil, fmt.Errorf("read %s: %w", topic, err)
		}
		fetches.EachRecord(func(record *kgo.Record) {
			end, wanted := open[record.Partition]
			if !wanted {
				return // written after the call began
			}
			if !record.Attrs.IsControl() {
				records = append(records, record)
			}
			if record.Offset+1 >= end {
				delete(open, record.Partition)
			}
		})
	}
	slices.SortFunc(records, func(a, b *kgo.Record) int {
		return cmp.Or(cmp.Compare(a.Partition, b.Partition), cmp.Compare(a.Offset, b.Offset))
	})
	return records, nil
}

// client returns a client that sees transaction markers, because the last record of a partition may be one.
func client(t testing.TB, addresses []string) *kgo.Client {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(addresses...), kgo.KeepControlRecords())
	require.NoError(t, err)
	return client
}
