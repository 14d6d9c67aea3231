package kafka_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/kafka"
)

type hurried chan bool

func (h hurried) Hurry() { h <- true }

// threeAside has one worker deliver three records of one key, each of which steps aside.
func threeAside(t *testing.T, maxInFlight int) (s *kafka.Subscriber, messages <-chan *message.Message, aside []*message.Message, h hurried) {
	t.Helper()
	t.Parallel()
	topic := testkit.Topic(t, 1)
	for _, value := range []string{"a", "b", "c"} {
		testkit.Produce(t, &kgo.Record{Topic: topic, Key: []byte("key"), Value: []byte(value)})
	}
	config := kafka.SubscriberConfig{Parallelism: 1, MaxInFlight: maxInFlight}
	config.Connection.Brokers = testkit.Kafka(t)
	s, err := kafka.NewSubscriber(config, nil)
	require.NoError(t, err)
	messages, err = s.Subscribe(t.Context(), topic)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, s.Close()) })
	h = make(hurried, 3)
	for n := range 3 {
		msg := testkit.Receive(t, messages)
		t.Cleanup(func() { msg.Ack() })
		position := transport.KeyPositionOf(msg.Context())
		require.Equal(t, n > 0, position.Before != nil)
		position.StepAside <- h
		aside = append(aside, msg)
	}
	return s, messages, aside, h
}

func TestNackedMessagesReturnFromAsideInOrder(t *testing.T) {
	_, messages, aside, h := threeAside(t, 0)
	aside[2].Nack()
	aside[1].Ack()
	aside[0].Nack()
	for _, want := range []string{"a", "c"} {
		msg := testkit.Receive(t, messages)
		msg.Ack()
		require.Equal(testkit.Promise(t), want, string(msg.Payload))
		require.Nil(t, transport.KeyPositionOf(msg.Context()).Before)
	}
	require.Empty(t, h)
}

func TestAFullPartitionHurriesMessagesAside(t *testing.T) {
	_, _, _, h := threeAside(t, 3)
	testkit.Receive(t, h)
}

func TestAStopHurriesMessagesAside(t *testing.T) {
	s, _, _, h := threeAside(t, 0)
	go s.Close()
	testkit.Receive(t, h)
}
