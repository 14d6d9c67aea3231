package kafka

import (
	"cmp"
	"io"
	"slices"
	"testing"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"pgregory.net/rapid"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/debezium"
)

// The short way makes the same record as watermill-kafka's marshaler.
func TestTheShortWayMakesTheSameRecord(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		msg := message.NewMessage(rapid.String().Draw(t, "uuid"), rapid.SampledFrom([]message.Payload{nil, {}, []byte("payload")}).Draw(t, "payload"))
		msg.Metadata = rapid.MapOf(rapid.SampledFrom([]string{event.IDKey, event.AggregateIDKey, event.PartitionKeyKey, "ключ", "", "x"}), rapid.String()).Draw(t, "metadata")
		short, err := Marshaler{}.record("topic", msg)
		require.NoError(t, err)
		marshaled, err := Marshaler{}.Marshal("topic", msg)
		require.NoError(t, err)
		long, err := producerRecord(marshaled)
		require.NoError(t, err)
		for _, r := range []*kgo.Record{short, long} { // a map has no order
			slices.SortFunc(r.Headers, func(a, b kgo.RecordHeader) int { return cmp.Compare(a.Key, b.Key) })
		}
		require.Equal(t, long, short)
	})
}

// decode takes a shorter way for a Marshaler than for a type that embeds one.
func FuzzDecodeAgreesWithUnmarshal(f *testing.F) {
	f.Add("event_id", "order-1", "_watermill_message_uuid", "another")
	f.Add("event_kind", "fact", debezium.MetadataHeader, `{"name": "value"}`)
	f.Add("same", "first", "same", "last")
	f.Add("", "", "\xff", "\x00")
	f.Add("event_id", "\x00", "name", "")
	f.Fuzz(func(t *testing.T, name1, value1, name2, value2 string) {
		headers := []kgo.RecordHeader{{Key: name1, Value: []byte(value1)}, {Key: name2, Value: []byte(value2)}, {Key: "null"}}
		for n, payload := range [][]byte{nil, {}, []byte(value1), nil} {
			record := &kgo.Record{
				Topic: "orders", Partition: 3, Offset: 7, Timestamp: time.UnixMilli(1), Key: payload, Value: payload, Headers: headers[:n],
			}
			want, wantDelivery := decodeStrictly(struct{ Marshaler }{}, record)
			got, gotDelivery := decodeStrictly(Marshaler{}, record)
			require.Equal(t, want.UUID, got.UUID)
			require.Equal(t, want.Metadata, got.Metadata)
			require.Equal(t, want.Payload, got.Payload)
			require.Equal(t, wantDelivery, gotDelivery)
			gotDelivery.Undecodable = nil
			require.Equal(t, delivery(consumerMessage(record)), gotDelivery)
		}
	})
}

func TestEveryUnmarshalerGetsDebeziumsRecordAsARelaySendsIt(t *testing.T) {
	record := func(metadata string) *kgo.Record {
		return &kgo.Record{Topic: "orders", Headers: []kgo.RecordHeader{
			{Key: event.IDKey, Value: []byte("a")}, {Key: event.AggregateIDKey}, {Key: event.PartitionKeyKey, Value: []byte("k")},
			{Key: event.KindKey, Value: []byte("fact")}, {Key: debezium.MetadataHeader, Value: []byte(metadata)},
		}}
	}
	good, damaged := record(`{"empty": ""}`), record(`{"number": 1}`)
	want := message.Metadata{event.IDKey: "a", event.KindKey: "fact", event.PartitionKeyKey: "k", "empty": ""}
	for _, unmarshaler := range []wkafka.Unmarshaler{Marshaler{}, wkafka.DefaultMarshaler{}} {
		msg, d := decodeStrictly(unmarshaler, good)
		require.NoError(t, d.Undecodable)
		require.Equal(t, want, msg.Metadata)
		require.Equal(t, "a", msg.UUID)
		require.Nil(t, msg.Payload)

		msg, d = decodeStrictly(unmarshaler, damaged)
		require.ErrorContains(t, d.Undecodable, debezium.MetadataHeader)
		require.JSONEq(t, `{"number": 1}`, msg.Metadata[debezium.MetadataHeader])
	}

	msg, err := Marshaler{}.Unmarshal(consumerMessage(good)) // as Watermill's subscriber calls it
	require.NoError(t, err)
	require.Equal(t, want, msg.Metadata)
	_, err = Marshaler{}.Unmarshal(consumerMessage(damaged))
	require.True(t, event.IsPermanent(err))
}

// renaming gives each message of Marshaler another UUID. That message has a derived event_id already.
type renaming struct{}

func (renaming) Unmarshal(record *sarama.ConsumerMessage) (*message.Message, error) {
	msg, err := Marshaler{}.Unmarshal(record)
	if err == nil {
		msg.UUID = watermill.NewUUID()
	}
	return msg, err
}

func TestARandomUUIDIsNotedBehindTheDefaultMarshalerToo(t *testing.T) {
	msg, _ := decodeStrictly(renaming{}, &kgo.Record{Topic: "orders"})
	require.Equal(t, msg.UUID, msg.Metadata[event.UUIDKey])
	msg, _ = decodeStrictly(renaming{}, &kgo.Record{Topic: "orders", Headers: []kgo.RecordHeader{{Key: event.IDKey, Value: []byte("own")}}})
	require.NotContains(t, msg.Metadata, event.UUIDKey)
}

// decrypting changes the record's value in place. Its UUID is the plain text, and random for the text "new".
type decrypting struct{}

func (decrypting) Unmarshal(record *sarama.ConsumerMessage) (*message.Message, error) {
	for i := range record.Value {
		record.Value[i] ^= 0x20
	}
	switch plain := string(record.Value); plain {
	case "old":
		return message.NewMessage(plain, record.Value), nil
	case "new":
		return message.NewMessage(watermill.NewUUID(), record.Value), nil
	default:
		return message.NewMessage("damaged", nil), nil
	}
}

func TestAnUnmarshalerThatDecryptsInPlaceGetsTheSameRecordTwice(t *testing.T) {
	msg, _ := decodeStrictly(decrypting{}, &kgo.Record{Topic: "orders", Value: []byte("OLD")})
	require.NotContains(t, msg.Metadata, event.UUIDKey, "a stable UUID is the id")
	msg, _ = decodeStrictly(decrypting{}, &kgo.Record{Topic: "orders", Value: []byte("NEW")})
	require.Equal(t, msg.UUID, msg.Metadata[event.UUIDKey])
	require.Equal(t, "new", string(msg.Payload))
}

func decodeStrictly(unmarshaler wkafka.Unmarshaler, record *kgo.Record) (*message.Message, event.Delivery) {
	return decode(unmarshaler, record, false, func(error) {})
}

// stumbling is a decrypting whose second call fails after it has changed the value.
type stumbling struct{ calls int }

func (s *stumbling) Unmarshal(record *sarama.ConsumerMessage) (*message.Message, error) {
	msg, err := decrypting{}.Unmarshal(record)
	if s.calls++; s.calls == 2 {
		return nil, io.EOF
	}
	return msg, err
}

func TestAFailedCallThatDecryptsInPlaceDoesNotChangeTheID(t *testing.T) {
	msg, _ := decodeStrictly(&stumbling{}, &kgo.Record{Topic: "orders", Value: []byte("OLD")})
	require.NotContains(t, msg.Metadata, event.UUIDKey, "a stable UUID is the id")
}

func TestAnIDThatNoInboxRowCanHaveIsDeliveredOnlyOnRequest(t *testing.T) {
	record := &kgo.Record{Topic: "orders", Headers: []kgo.RecordHeader{{Key: event.IDKey, Value: []byte("\x00")}}}
	for _, unmarshaler := range []wkafka.Unmarshaler{Marshaler{}, wkafka.DefaultMarshaler{}} {
		_, d := decodeStrictly(unmarshaler, record)
		require.Error(t, d.Undecodable)
		msg, d := decode(unmarshaler, record, true, func(error) {})
		require.NoError(t, d.Undecodable)
		require.Equal(t, "\x00", msg.Metadata[event.IDKey])
	}
}

func TestAWaitingRecordHasTheIDOfItsDelivery(t *testing.T) {
	for _, ids := range [][]string{nil, {""}, {"own"}, {"first", "last"}} {
		record := &kgo.Record{Topic: "orders", Partition: 3, Offset: 7, Timestamp: time.UnixMilli(9), Key: []byte("key"), Value: []byte("body")}
		for _, id := range ids {
			record.Headers = append(record.Headers, kgo.RecordHeader{Key: event.IDKey, Value: []byte(id)})
		}
		msg, _ := decodeStrictly(Marshaler{}, record)
		require.Equal(t, msg.Metadata[event.IDKey], assignment{}.Peek(record).ID, ids)
	}
}
