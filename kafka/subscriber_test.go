package kafka_test

import (
	"crypto/rand"
	"fmt"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/google/uuid"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

func TestSlowKeyHoldsUpOnlyItself(t *testing.T) {
	t.Parallel()
	topic := newTopic(t, shared, 1, nil)
	publish(t, topic, keyed("slow", 0, 2)...)
	var others []*message.Message
	for i := range 1000 {
		others = append(others, event.New("test", fmt.Append(nil, i/50), event.PartitionKey(fmt.Sprint(i%50))))
	}
	publish(t, topic, others...)
	messages := subscribe(t, subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: group(), MaxInFlight: 100}), topic)

	var slow *message.Message
	next := map[string]int{}
	for range 1001 {
		msg := testkit.Receive(t, messages)
		key, _ := event.Key(msg)
		if key == "slow" {
			require.Nil(t, slow, "the second of the key before the first was acked")
			slow = msg
			continue
		}
		require.Equal(t, fmt.Sprint(next[key]), string(msg.Payload), "order of key %s", key)
		next[key]++
		msg.Ack()
	}
	slow.Ack()
	second := testkit.Receive(t, messages)
	require.Equal(t, "1", string(second.Payload))
	second.Ack()
}

func TestAtMostParallelismMessagesAreInHand(t *testing.T) {
	t.Parallel()
	topic := newTopic(t, shared, 3, nil)
	var sent []*message.Message
	for range 50 {
		sent = append(sent, event.New("test", nil))
	}
	publish(t, topic, sent...)
	messages := subscribe(t, subscriber(t, shared, kafka.SubscriberConfig{Parallelism: 4}), topic)
	var held []*message.Message
	for range 4 {
		held = append(held, testkit.Receive(t, messages))
	}
	select {
	case <-messages:
		require.FailNow(t, "a fifth message")
	case <-time.After(200 * time.Millisecond):
	}
	for _, msg := range held {
		msg.Ack()
	}
	for range 46 {
		testkit.Receive(t, messages).Ack()
	}
}

func TestNackComesBackBeforeItsSuccessors(t *testing.T) {
	t.Parallel()
	topic := newTopic(t, shared, 1, nil)
	publish(t, topic, keyed("k", 0, 3)...)
	messages := subscribe(t, subscriber(t, shared, kafka.SubscriberConfig{NackResendDelay: 10 * time.Millisecond}), topic)
	first := testkit.Receive(t, messages)
	require.Equal(t, "0", string(first.Payload))
	first.Nack()
	<-first.Context().Done()
	for _, expected := range numbers(0, 3) {
		msg := testkit.Receive(t, messages)
		require.Equal(t, expected, string(msg.Payload))
		msg.Ack()
	}
}

type picky struct{ kafka.Marshaler }

func (p picky) Unmarshal(record *sarama.ConsumerMessage) (*message.Message, error) {
	switch string(record.Value) {
	case "garbage":
		return nil, fmt.Errorf("not an event")
	case "panic":
		panic("garbage")
	}
	return p.Marshaler.Unmarshal(record)
}

func TestUndecodableRecordIsEmittedAsItIs(t *testing.T) {
	t.Parallel()
	topic, name := newTopic(t, shared, 1, nil), group()
	headers := []kgo.RecordHeader{{Key: "text", Value: []byte("x")}, {Key: "bytes", Value: []byte{0xff}}, {Key: event.IDKey, Value: []byte("of-the-good-one")}}
	produceRaw(t, shared,
		&kgo.Record{Topic: topic, Key: []byte("k"), Value: []byte("garbage"), Headers: headers},
		&kgo.Record{Topic: topic, Key: []byte("k"), Value: []byte("panic")},
		&kgo.Record{Topic: topic, Key: []byte("k"), Value: []byte("bad id"), Headers: []kgo.RecordHeader{{Key: event.IDKey, Value: []byte{7}}}},
		&kgo.Record{Topic: topic, Key: []byte("k"), Value: []byte("good"), Headers: headers[2:]})
	messages := subscribe(t, subscriber(t, shared, kafka.SubscriberConfig{
		ConsumerGroup: name, Unmarshaler: picky{}, CommitInterval: 100 * time.Millisecond,
	}), topic)
	ids := map[string]bool{}
	for _, expected := range []string{"garbage", "panic", "bad id"} {
		msg := testkit.Receive(t, messages)
		require.Equal(t, expected, string(msg.Payload))
		d, _ := event.DeliveryFromContext(msg.Context())
		require.Error(t, d.Undecodable)
		require.Equal(t, "k", string(d.Key))
		require.Equal(t, header.DeriveID(d, msg.Payload), msg.Metadata[event.IDKey])
		if expected == "garbage" {
			require.Equal(t, message.Metadata{"text": "x", event.IDKey: msg.Metadata[event.IDKey]}, msg.Metadata)
		}
		ids[msg.Metadata[event.IDKey]] = true
		msg.Ack()
	}
	require.Len(t, ids, 3)
	good := testkit.Receive(t, messages)
	require.Equal(t, "of-the-good-one", good.Metadata[event.IDKey])
	good.Ack()
	require.Eventually(t, func() bool { return committedOffset(t, name, topic) == 4 }, 30*time.Second, 10*time.Millisecond)
}

func TestWithoutGroupNothingIsCommitted(t *testing.T) {
	t.Parallel()
	topic := newTopic(t, shared, 3, nil)
	publish(t, topic, event.New("test", nil), event.New("test", nil), event.New("test", nil))
	for range 2 {
		s := subscriber(t, shared, kafka.SubscriberConfig{})
		messages := subscribe(t, s, topic)
		for range 3 {
			testkit.Receive(t, messages).Ack()
		}
		require.NoError(t, s.Close())
	}
}

func TestSubscribeInitializeCreatesTheTopicOnce(t *testing.T) {
	t.Parallel()
	topic := "test-" + uuid.NewString()
	s := subscriber(t, shared, kafka.SubscriberConfig{InitializePartitions: 4, InitializeReplication: 1})
	require.NoError(t, s.SubscribeInitialize(topic))
	require.NoError(t, s.SubscribeInitialize(topic))
	require.ErrorIs(t, s.SubscribeInitialize("a b"), event.ErrInvalid)
	topics, err := admin(t, shared).ListTopics(t.Context(), topic)
	require.NoError(t, err)
	require.Len(t, topics[topic].Partitions, 4)
}

// noise does not shrink on the wire.
func noise(size int) []byte {
	value := make([]byte, size)
	_, _ = rand.Read(value)
	return value
}

func TestStatsSayHowFarEachPartitionIs(t *testing.T) {
	t.Parallel()
	topic, name := newTopic(t, shared, 2, nil), group()
	old := time.Now().Add(-time.Hour)
	for i := range 5 {
		produceRaw(t, shared, &kgo.Record{
			Topic: topic, Key: fmt.Append(nil, i), Value: []byte("value"), Timestamp: old.Add(time.Duration(i) * time.Minute),
			Headers: []kgo.RecordHeader{{Key: "name", Value: []byte("x")}},
		})
	}
	s := subscriber(t, shared, kafka.SubscriberConfig{ConsumerGroup: name, CommitInterval: 100 * time.Millisecond})
	messages := subscribe(t, s, topic)
	var slow *message.Message
	for range 5 {
		msg := testkit.Receive(t, messages)
		if offset(msg) == 1 {
			slow = msg
			continue
		}
		msg.Ack()
	}
	var got []kafka.PartitionStats
	require.Eventually(t, func() bool { got = stats(t, s); return len(got) == 2 && got[0].InFlight == 1 && got[0].Committed == 1 }, 30*time.Second, 10*time.Millisecond)
	require.InDelta(t, 59*time.Minute, got[0].OldestUnfinished, float64(time.Minute))
	got[0].OldestUnfinished = 0
	require.Equal(t, []kafka.PartitionStats{
		{Topic: topic, Partition: 0, Partitions: 2, End: 5, Committed: 1, Handled: 1, Lag: 4, InFlight: 1, InFlightBytes: 1 + 5 + 5},
		{Topic: topic, Partition: 1, Partitions: 2},
	}, got)
	slow.Ack()
	require.Eventually(t, func() bool {
		return stats(t, s)[0] == kafka.PartitionStats{Topic: topic, Partitions: 2, End: 5, Committed: 5, Handled: 5}
	}, 30*time.Second, 10*time.Millisecond)
	require.NoError(t, s.Close())
	require.Empty(t, stats(t, s))
}
