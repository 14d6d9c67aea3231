package kafka_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

// timed are records of partition 0, a minute apart, the first ten minutes ago.
func timed(topic string, n int) (records []*kgo.Record, first time.Time) {
	first = time.Now().Add(-10 * time.Minute).Truncate(time.Millisecond)
	for i := range n {
		records = append(records, &kgo.Record{Topic: topic, Value: fmt.Append(nil, i), Timestamp: first.Add(time.Duration(i) * time.Minute)})
	}
	return records, first
}

func bodies(t *testing.T, messages <-chan *message.Message, n int) (got []string) {
	t.Helper()
	for range n {
		msg := testkit.Receive(t, messages)
		got = append(got, string(msg.Payload))
		msg.Ack()
	}
	return got
}

func stats(t *testing.T, s *kafka.Subscriber) []kafka.PartitionStats {
	t.Helper()
	all, err := s.Stats(t.Context())
	require.NoError(t, err)
	return all
}

// assigned waits until so many partitions are.
func assigned(t *testing.T, s *kafka.Subscriber, n int) {
	t.Helper()
	require.Eventually(t, func() bool {
		all, err := s.Stats(t.Context())
		return err == nil && len(all) == n
	}, 30*time.Second, 10*time.Millisecond)
}

func TestStartAtATimestampSkipsWhatIsOlder(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"", group()} {
		topic := newTopic(t, shared, 2, nil)
		records, first := timed(topic, 5)
		produceRaw(t, shared, records...)
		config := kafka.SubscriberConfig{ConsumerGroup: name, Parallelism: 1, StartAt: first.Add(2*time.Minute - time.Second)}
		s := subscriber(t, shared, config)
		require.Equal(t, []string{"2", "3", "4"}, bodies(t, subscribe(t, s, topic), 3))
		require.NoError(t, s.Close())
		if name == "" {
			continue
		}
		require.EqualValues(t, 5, committedOffset(t, name, topic))
		produceRaw(t, shared, &kgo.Record{Topic: topic, Value: []byte("5")})
		config.StartAt = first
		require.Equal(t, []string{"5"}, bodies(t, subscribe(t, subscriber(t, shared, config), topic), 1), "what is committed comes first")
	}
}

func TestStartAtSkipsNoRecordThatComesDuringTheSearch(t *testing.T) {
	t.Parallel()
	connection := kafka.Connection{Brokers: testkit.Latecomer(t, &kgo.Record{Topic: "t", Value: []byte("late")})}
	s := subscriber(t, connection, kafka.SubscriberConfig{StartAt: time.Now().Add(-time.Minute)})
	require.Equal(t, []string{"late"}, bodies(t, subscribe(t, s, "t"), 1))
}

func TestStartOffsetsBeginWhereTheySay(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"", group()} {
		topic := newTopic(t, shared, 3, nil)
		records, _ := timed(topic, 5)
		produceRaw(t, shared, records...)
		produceRaw(t, shared,
			&kgo.Record{Topic: topic, Partition: 1, Value: []byte("by Start")}, &kgo.Record{Topic: topic, Partition: 2, Value: []byte("skipped")})
		s := subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: name, Parallelism: 1, StartOffsets: map[int32]int64{0: 3, 2: 100}})
		messages := subscribe(t, s, topic)
		require.ElementsMatch(t, []string{"3", "4", "by Start"}, bodies(t, messages, 3))
		produceRaw(t, shared, &kgo.Record{Topic: topic, Partition: 2, Value: []byte("behind the end")})
		require.Equal(t, []string{"behind the end"}, bodies(t, messages, 1))
	}
}

// To a member that joins later, an added partition looks like a partition that the group skipped.
func TestAPartitionAddedForANewMemberIsReadFromItsStart(t *testing.T) {
	t.Parallel()
	topic, name := newTopic(t, shared, 1, nil), group()
	config := kafka.SubscriberConfig{ConsumerGroup: name, Start: kafka.StartNewest, CommitInterval: 100 * time.Millisecond, MetadataMaxAge: time.Minute}
	first := subscriber(t, shared, config)
	messages := subscribe(t, first, topic)
	assigned(t, first, 1)
	publish(t, topic, keyed("k", 0, 1)...)
	bodies(t, messages, 1) // its commit says with how many partitions the group began, too
	require.Eventually(t, func() bool { return stats(t, first)[0].Committed == 1 }, 30*time.Second, 10*time.Millisecond)
	_, err := admin(t, shared).CreatePartitions(t.Context(), 1, topic)
	require.NoError(t, err)
	awaitPartitions(t, admin(t, shared), topic, 2)
	for i := range 3 {
		produceRaw(t, shared, &kgo.Record{Topic: topic, Partition: 1, Value: fmt.Append(nil, "added ", i)})
	}
	require.NoError(t, first.Close())
	require.ElementsMatch(t, []string{"added 0", "added 1", "added 2"}, bodies(t, subscribe(t, subscriber(t, shared, config), topic), 3))
}

func TestNewestIsWhatWasNewestToTheFirstMember(t *testing.T) {
	t.Parallel()
	topic, name := newTopic(t, shared, 1, nil), group()
	publish(t, topic, keyed("k", 0, 3)...)
	config := kafka.SubscriberConfig{ConsumerGroup: name, Start: kafka.StartNewest}
	first := subscriber(t, shared, config)
	subscribe(t, first, topic)
	assigned(t, first, 1)
	require.Eventually(t, func() bool { return stats(t, first)[0].Committed == 3 }, 30*time.Second, 10*time.Millisecond)
	require.NoError(t, first.Close())
	publish(t, topic, keyed("k", 3, 2)...)
	require.Equal(t, numbers(3, 2), bodies(t, subscribe(t, subscriber(t, shared, config), topic), 2))
}

func TestNewestOfATopicThatIsMadeLaterIsAllOfIt(t *testing.T) {
	t.Parallel()
	topic := "test-late-" + group()
	s := subscriber(t, shared, kafka.SubscriberConfig{
		ConsumerGroup: group(), Start: kafka.StartNewest, MetadataMaxAge: 300 * time.Millisecond, InitializePartitions: 1,
	})
	messages := subscribe(t, s, topic)
	_, err := s.Stats(t.Context())
	require.NoError(t, err)
	// The topic is made once the subscription has seen that there is none.
	testkit.Never(t, func() bool { return len(stats(t, s)) > 0 }, 500*time.Millisecond, 50*time.Millisecond)
	require.NoError(t, s.SubscribeInitialize(topic))
	publish(t, topic, keyed("k", 0, 2)...)
	require.Equal(t, numbers(0, 2), bodies(t, messages, 2))
}

func TestATopicThatIsWaitedForIsInTheLog(t *testing.T) {
	t.Parallel()
	there, missing := newTopic(t, shared, 1, nil), "test-missing-"+group()
	logger := &testkit.Log{}
	waits := func() []testkit.Line { return logger.Lines("^Waiting for the topic$") }
	s, err := kafka.NewSubscriber(kafka.SubscriberConfig{Connection: shared, ConsumerGroup: group()}, logger)
	closed(t, s, err)
	messages := subscribe(t, s, there)
	subscribe(t, s, missing)
	require.Eventually(t, func() bool { return len(waits()) > 0 }, 30*time.Second, 10*time.Millisecond)
	require.Equal(t, missing, waits()[0].Fields["topic"])
	publish(t, there, keyed("k", 0, 1)...)
	require.Len(t, bodies(t, messages, 1), 1)
	require.Len(t, waits(), 1)
}

func TestASubscriberSkipsWhatWasAborted(t *testing.T) {
	t.Parallel()
	topic, name := newTopic(t, shared, 1, nil), group()
	client := testkit.ClientOn(t, shared.Brokers, kgo.TransactionalID(group()), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	transaction := func(value string, end kgo.TransactionEndTry) {
		require.NoError(t, client.BeginTransaction())
		require.NoError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr())
		require.NoError(t, client.EndTransaction(t.Context(), end))
	}
	transaction("a", kgo.TryCommit)
	transaction("aborted", kgo.TryAbort)
	transaction("b", kgo.TryCommit)
	config := kafka.SubscriberConfig{ConsumerGroup: name, Parallelism: 1, CommitInterval: 100 * time.Millisecond}
	s := subscriber(t, shared, config)
	require.Equal(t, []string{"a", "b"}, bodies(t, subscribe(t, s, topic), 2))
	// Transaction markers also have offsets. The committed offset is past the last marker, so the lag is zero.
	require.Eventually(t, func() bool { return committedOffset(t, name, topic) == 6 }, 30*time.Second, 10*time.Millisecond)
	require.Zero(t, stats(t, s)[0].Lag)

	config.ConsumerGroup = ""
	require.Equal(t, []string{"a", "b"}, bodies(t, subscribe(t, subscriber(t, shared, config), topic), 2))
}

func TestGroupThatStartsLateSkipsNothing(t *testing.T) {
	t.Parallel()
	topic := newTopic(t, shared, 1, nil)
	publish(t, topic, keyed("k", 0, 3)...)
	oldest := subscribe(t, subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: group()}), topic)
	for _, expected := range numbers(0, 3) {
		msg := testkit.Receive(t, oldest)
		require.Equal(t, expected, string(msg.Payload))
		msg.Ack()
	}
}

func TestNewestIsAChoice(t *testing.T) {
	t.Parallel()
	topic, name := newTopic(t, shared, 1, nil), group()
	publish(t, topic, keyed("k", 0, 3)...)
	messages := subscribe(t, subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: name, Start: kafka.StartNewest}), topic)
	var got *message.Message
	require.Eventually(t, func() bool {
		publish(t, topic, keyed("k", 3, 1)...)
		select {
		case got = <-messages:
			return true
		default:
			return false
		}
	}, 30*time.Second, 50*time.Millisecond)
	require.Equal(t, "3", string(got.Payload))
	got.Ack()
}

func TestNewestSkipsNothingThatIsWrittenAfterSubscribe(t *testing.T) {
	t.Parallel()
	cluster, connection := faulty(t)
	topic := newTopic(t, connection, 1, nil)
	produceRaw(t, connection, &kgo.Record{Topic: topic, Value: []byte("before"), Timestamp: time.Now().Add(-time.Second)})
	asked, written := make(chan bool, 1), make(chan struct{})
	cluster.ControlKey(kmsg.ListOffsets.Int16(), func(kmsg.Request) (kmsg.Response, error, bool) {
		cluster.DropControl()
		asked <- true
		cluster.SleepControl(func() { <-written })
		return nil, nil, false
	})
	messages := subscribe(t, subscriber(t, connection, kafka.SubscriberConfig{ConsumerGroup: group(), Start: kafka.StartNewest}), topic)
	after := time.Now().Add(2 * time.Millisecond)
	testkit.Receive(t, asked)
	require.Eventually(t, func() bool { return time.Now().After(after) }, time.Minute, time.Millisecond)
	produceRaw(t, connection, &kgo.Record{Topic: topic, Value: []byte("after")})
	close(written)
	require.Equal(t, []string{"after"}, bodies(t, messages, 1))
}
