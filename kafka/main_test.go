// Slower tests of this package run with: go test -tags gate,full ./kafka

package kafka_test

import (
	"context"
	"flag"
	"fmt"
	"os"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.uber.org/goleak"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

// shared is the broker of every test that injects no fault: the embedded one or Apache Kafka, as testkit is told.
var shared kafka.Connection

func TestMain(m *testing.M) { os.Exit(run(m)) }

func run(m *testing.M) int {
	var err error
	if shared.Brokers, err = testkit.Brokers(); err == nil {
		err = os.Setenv("KAFKA_BROKER", shared.Brokers[0]) // for the examples
	}
	if err != nil {
		fmt.Fprintln(os.Stderr, err)
		return 1
	}
	code := m.Run()
	fuzzing := flag.Lookup("test.fuzz").Value.String() != "" // has goroutines of its own
	if code == 0 && !fuzzing {
		// Watermill's suite leaves the goroutines of its own multiplying subscriber behind.
		const suite = "github.com/ThreeDotsLabs/watermill/internal/subscriber.(*multiplier).Subscribe.func"
		saramaMeters := goleak.IgnoreTopFunction("github.com/rcrowley/go-metrics.(*meterArbiter).tick") // it has no way to stop
		if err := goleak.Find(saramaMeters, goleak.IgnoreAnyFunction(suite+"2"), goleak.IgnoreAnyFunction(suite+"3")); err != nil {
			fmt.Fprintln(os.Stderr, err)
			return 1
		}
	}
	return code
}

func clusterOptions() []kfake.Opt {
	return []kfake.Opt{kfake.NumBrokers(1), kfake.DefaultNumPartitions(6), kfake.AllowAutoTopicCreation()}
}

// faulty is an embedded broker of the test's own, to inject faults into.
func faulty(t *testing.T) (*kfake.Cluster, kafka.Connection) {
	t.Helper()
	cluster, err := kfake.NewCluster(clusterOptions()...)
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	return cluster, kafka.Connection{Brokers: cluster.ListenAddrs()}
}

func admin(t *testing.T, connection kafka.Connection) *kadm.Client {
	t.Helper()
	return kadm.NewClient(testkit.ClientOn(t, connection.Brokers))
}

func newTopic(t *testing.T, connection kafka.Connection, partitions int32, settings map[string]*string) string {
	t.Helper()
	topic := "test-" + uuid.NewString()
	client := admin(t, connection)
	_, err := client.CreateTopic(t.Context(), partitions, 1, settings, topic)
	require.NoError(t, err)
	awaitPartitions(t, client, topic, int(partitions))
	return topic
}

// awaitPartitions waits until the brokers know that a topic has the given number of partitions.
func awaitPartitions(t *testing.T, client *kadm.Client, topic string, partitions int) {
	t.Helper()
	testkit.Eventually(t, func() bool {
		topics, err := client.ListTopics(t.Context(), topic)
		return err == nil && topics[topic].Err == nil && len(topics[topic].Partitions) == partitions
	}, 30*time.Second, 10*time.Millisecond)
}

// readTopic returns every record of the topic up to its present end, by partition in offset order.
func readTopic(t *testing.T, connection kafka.Connection, topic string) []*kgo.Record {
	t.Helper()
	ends, err := admin(t, connection).ListEndOffsets(t.Context(), topic)
	require.NoError(t, err)
	require.NoError(t, ends.Error())
	missing := int64(0)
	ends.Each(func(end kadm.ListedOffset) { missing += end.Offset })
	client, err := kgo.NewClient(kgo.SeedBrokers(connection.Brokers...), kgo.ConsumeTopics(topic))
	require.NoError(t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), 30*time.Second)
	defer cancel()
	var records []*kgo.Record
	for int64(len(records)) < missing {
		fetches := client.PollFetches(ctx)
		require.NoError(t, ctx.Err(), "%d of %d records", len(records), missing)
		records = append(records, fetches.Records()...)
	}
	return records
}

func produceRaw(t *testing.T, connection kafka.Connection, records ...*kgo.Record) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(connection.Brokers...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	require.NoError(t, err)
	defer client.Close()
	require.NoError(t, client.ProduceSync(t.Context(), records...).FirstErr())
}

// closed closes c at the end of the test.
func closed[C interface{ Close() error }](t *testing.T, c C, err error) C {
	t.Helper()
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, c.Close()) })
	return c
}

type result struct {
	receipt event.Receipt
	err     error
}

// produce calls Produce and waits until each message has its one result.
func produce(t *testing.T, p *kafka.Publisher, topic string, generation uint64, messages ...*message.Message) []result {
	t.Helper()
	return produceContext(t.Context(), t, p, topic, generation, messages...)
}

func produceContext(
	ctx context.Context, t *testing.T, p *kafka.Publisher, topic string, generation uint64, messages ...*message.Message,
) []result {
	t.Helper()
	return start(ctx, t, p, topic, generation, messages...)()
}

// start calls Produce; the returned function waits for the results.
func start(
	ctx context.Context, t *testing.T, p *kafka.Publisher, topic string, generation uint64, messages ...*message.Message,
) func() []result {
	t.Helper()
	var mu sync.Mutex
	results := make([]result, len(messages))
	times := make([]int, len(messages))
	var all sync.WaitGroup
	all.Add(len(messages))
	p.Produce(ctx, topic, generation, messages, func(i int, r event.Receipt, err error) {
		mu.Lock()
		defer mu.Unlock()
		results[i] = result{r, err}
		if times[i]++; times[i] == 1 {
			all.Done()
		}
	})
	return func() []result {
		t.Helper()
		done := make(chan struct{})
		go func() { all.Wait(); close(done) }()
		testkit.Await(t, done, time.Minute, "results missing")
		mu.Lock()
		defer mu.Unlock()
		for i, n := range times {
			require.Equal(t, 1, n, "results of message %d", i)
		}
		return append([]result(nil), results...)
	}
}

// keyed makes n messages of one key, with the payloads "from" and up.
func keyed(key string, from, n int) []*message.Message {
	messages := make([]*message.Message, n)
	for i := range messages {
		messages[i] = event.New("test", fmt.Append(nil, from+i), event.PartitionKey(key))
	}
	return messages
}

func payloads(t *testing.T, connection kafka.Connection, topic string) []string {
	t.Helper()
	var all []string
	for _, record := range readTopic(t, connection, topic) {
		all = append(all, string(record.Value))
	}
	return all
}

// numbers is from, from+1, ... as payloads.
func numbers(from, n int) []string {
	all := make([]string, n)
	for i := range all {
		all[i] = fmt.Sprint(from + i)
	}
	return all
}

func subscriber(t *testing.T, connection kafka.Connection, config kafka.SubscriberConfig) *kafka.Subscriber {
	t.Helper()
	config.Connection = connection
	if config.CloseTimeout == 0 {
		config.CloseTimeout = 5 * time.Second
	}
	s, err := kafka.NewSubscriber(config, nil)
	return closed(t, s, err)
}

func subscribe(t *testing.T, s *kafka.Subscriber, topic string) <-chan *message.Message {
	t.Helper()
	messages, err := s.Subscribe(t.Context(), topic)
	require.NoError(t, err)
	return messages
}

func offset(msg *message.Message) int64 {
	d, _ := event.DeliveryFromContext(msg.Context())
	return d.Offset
}

func publish(t *testing.T, topic string, messages ...*message.Message) {
	t.Helper()
	p, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: shared}, nil)
	require.NoError(t, err)
	require.NoError(t, p.Publish(topic, messages...))
	require.NoError(t, p.Close())
}

func committedOffset(t *testing.T, group, topic string) int64 {
	t.Helper()
	offsets, err := admin(t, shared).FetchOffsets(t.Context(), group)
	require.NoError(t, err)
	o, ok := offsets.Lookup(topic, 0)
	if !ok {
		return -1
	}
	return o.At
}

func group() string { return "test-" + uuid.NewString() }
