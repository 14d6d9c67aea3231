package kafka_test

import (
	"errors"
	"fmt"
	"slices"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
)

// scripted is an Unmarshaler for one record. Its formats get the number of the call, from 1.
type scripted struct {
	uuid, payload func(call int) string
	fails         []int
	calls         int
}

func (s *scripted) Unmarshal(*sarama.ConsumerMessage) (*message.Message, error) {
	if s.calls++; slices.Contains(s.fails, s.calls) {
		return nil, errors.New("the registry is away")
	}
	return message.NewMessage(s.uuid(s.calls), []byte(s.payload(s.calls))), nil
}

func TestAnUnmarshalerThatDoesNotRepeatItsResult(t *testing.T) {
	t.Parallel()
	topic := testkit.Topic(t, 1)
	testkit.Produce(t, &kgo.Record{Topic: topic, Key: []byte("key-7"), Value: []byte(`{"id": "order-7"}`), Headers: []kgo.RecordHeader{
		{Key: "ce_id", Value: []byte("header-7")}, {Key: "_watermill_message_uuid", Value: []byte("sent-7")},
	}})
	always := func(text string) func(int) string { return func(int) string { return text } }
	random, stable := func(call int) string { return fmt.Sprint("random-", call) }, always("stable")
	for name, c := range map[string]struct {
		scripted
		derived bool
		logged  string
	}{
		"a stable result":                     {scripted{uuid: stable, payload: stable}, false, ""},
		"a random UUID":                       {scripted{uuid: random, payload: stable}, true, ""},
		"payloads that differ":                {scripted{uuid: random, payload: random}, true, "different payloads"},
		"one failure with a stable UUID":      {scripted{uuid: stable, payload: stable, fails: []int{2}}, false, ""},
		"one failure with a random UUID":      {scripted{uuid: random, payload: stable, fails: []int{2}}, true, ""},
		"two failures with a random UUID":     {scripted{uuid: random, payload: stable, fails: []int{2, 3}}, true, "may be random"},
		"two failures with the record's UUID": {scripted{uuid: always("order-7"), payload: stable, fails: []int{2, 3}}, false, ""},
		"two failures with a UUID in the key": {scripted{uuid: always("key-7"), payload: stable, fails: []int{2, 3}}, false, ""},
		"two failures with a header's UUID":   {scripted{uuid: always("header-7"), payload: stable, fails: []int{2, 3}}, false, ""},
		"only the payloads differ":            {scripted{uuid: stable, payload: random}, false, "different payloads"},
		"no second call for Watermill's UUID": {scripted{uuid: always("sent-7"), payload: random}, false, ""},
		"no second call without a UUID":       {scripted{uuid: always(""), payload: random}, false, ""},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			log := watermill.NewCaptureLogger()
			subscriber, err := kafka.NewSubscriber(kafka.SubscriberConfig{
				Connection: kafka.Connection{Brokers: testkit.Kafka(t)}, ConsumerGroup: testkit.Group(t), Unmarshaler: &c.scripted,
			}, log)
			require.NoError(t, err)
			messages, err := subscriber.Subscribe(t.Context(), topic)
			require.NoError(t, err)
			msg := testkit.Await(t, messages, time.Minute, "no message")
			require.Equal(t, c.derived, msg.Metadata[event.UUIDKey] != "", "a UUID that is noted there never becomes the id")
			lines := log.Captured()[watermill.ErrorLogLevel]
			msg.Ack()
			require.NoError(t, subscriber.Close())
			if c.logged == "" {
				require.Empty(t, lines)
				return
			}
			require.Len(t, lines, 1)
			require.ErrorContains(t, lines[0].Err, c.logged)
		})
	}
}
