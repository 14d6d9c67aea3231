//go:build gate

package move_test

import (
	"errors"
	"sync/atomic"
	"testing"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

// foreignFormat takes a record's key as the UUID, and makes one up for a record without a key.
type foreignFormat struct{ callsWithID *atomic.Int64 }

func (f foreignFormat) Unmarshal(record *sarama.ConsumerMessage) (*message.Message, error) {
	msg := message.NewMessage(string(record.Key), record.Value)
	if msg.UUID == "" {
		msg.UUID = watermill.NewUUID()
	}
	for _, h := range record.Headers {
		msg.Metadata[string(h.Key)] = string(h.Value)
		f.callsWithID.Add(1)
	}
	return msg, nil
}

func TestOnlyAStableUUIDOfAnUnmarshalerIsAnID(t *testing.T) {
	t.Parallel()
	db, topic := testkit.Migrated(t), testkit.Topic(t, 1)
	testkit.Exec(t, db, "create table seen (name text, payload text, uuid text)")
	format := foreignFormat{&atomic.Int64{}}
	config := pipeline.Config{Brokers: testkit.Kafka(t), NoDeadLetterRecords: true}
	config.Subscriber.Unmarshaler = format
	p := onPipeline(t, db, config).(*pipeline.Pipeline)
	subscriber, err := p.Subscriber(testkit.Group(t))
	require.NoError(t, err)
	own, err := message.NewRouter(message.RouterConfig{}, nil)
	require.NoError(t, err)
	own.AddMiddleware(p.Middleware)
	own.AddConsumerHandler("note", topic, subscriber, func(msg *message.Message) error {
		if _, again := inbox.ReplayedFromContext(msg.Context()); !again && string(msg.Payload) == "parked" {
			return errors.New("not yet")
		}
		return noteUUID(msg, "live")
	})
	start(t, p.Run)
	start(t, own.Run)
	testkit.Produce(t,
		&kgo.Record{Topic: topic, Value: []byte("random")},
		&kgo.Record{Topic: topic, Value: []byte("parked")},
		&kgo.Record{Topic: topic, Value: []byte("named"), Headers: []kgo.RecordHeader{{Key: "event_id", Value: []byte("own")}}},
		&kgo.Record{Topic: topic, Value: []byte("stable"), Key: []byte("key")},
		&kgo.Record{Topic: topic, Value: []byte("repeated"), Key: []byte("key")},
	)
	awaitValue(t, db, seenBy("live"), "^named=[-0-9a-f]{36} parked=[-0-9a-f]{36} random=[-0-9a-f]{36} stable=key$")
	awaitValue(t, db, "select string_agg(split_part(event_id, ':', 1), ' ' order by kafka_offset) from millrace.inbox", "^derived derived own key mismatch$")
	awaitValue(t, db, "select last_error from millrace.inbox where state = 'dead'", "Unmarshaler")
	require.EqualValues(t, 1, format.callsWithID.Load())
}
