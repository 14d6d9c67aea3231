package kafka

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"unicode/utf8"

	"github.com/IBM/sarama"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/format/debezium"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/transport"
)

// Marshaler is the default record format. Like watermill-kafka's DefaultMarshaler, it writes each metadata key as a header of the
// same name and the payload as the value. It adds a record key, which is event.Key of the message, and a reliable event_id. It
// has no state and is safe for concurrent use.
//
// A nil payload is a null value, and an empty payload is a value of length 0, in both directions. A missing key and an empty key
// differ in the same way. If several headers have the same name, the last one is used. A dead letter keeps the
// others under the key other_headers.
//
// The UUID and metadata of a message from Subscriber are parts of one string. If you keep a value, copy it with strings.Clone.
// Otherwise all headers stay in memory.
type Marshaler struct{}

var _ wkafka.MarshalerUnmarshaler = Marshaler{}

var errReserved = event.Permanent(fmt.Errorf("metadata %s is reserved for the message UUID", wkafka.UUIDHeaderKey))

// Marshal returns the record for a message. It returns a permanent error if the metadata contains wkafka.UUIDHeaderKey, because
// that header is reserved for the message UUID.
func (Marshaler) Marshal(topic string, msg *message.Message) (*sarama.ProducerMessage, error) {
	if _, taken := msg.Metadata[wkafka.UUIDHeaderKey]; taken {
		return nil, errReserved
	}
	record, err := wkafka.DefaultMarshaler{}.Marshal(topic, msg)
	if err != nil {
		return nil, err
	}
	if key, ok := event.Key(msg); ok {
		record.Key = sarama.ByteEncoder(key)
	}
	return record, nil
}

// Unmarshal returns the message for a record. A record without an event_id gets one from its position, time and payload. If Watermill's
// UUID header is missing, the event_id also becomes the message UUID. Unmarshal returns a permanent error if the event_id is too long,
// is not UTF-8 or has a control character.
//
// A record that Debezium made of an outbox row gives the same message as the relay's record. So set Marshaler as the Unmarshaler
// of Watermill's Kafka subscriber before Debezium carries the events. Subscriber converts such records for every Unmarshaler.
func (Marshaler) Unmarshal(record *sarama.ConsumerMessage) (*message.Message, error) {
	record, err := restore(record)
	if err != nil {
		return nil, event.Permanent(err)
	}
	msg, err := wkafka.DefaultMarshaler{}.Unmarshal(record)
	if err != nil {
		return nil, err
	}
	if err := identify(msg, delivery(record)); err != nil {
		return nil, event.Permanent(err)
	}
	return msg, nil
}

// restore is debezium.Restore for a record of sarama.
func restore(record *sarama.ConsumerMessage) (*sarama.ConsumerMessage, error) {
	if !slices.ContainsFunc(record.Headers, func(h *sarama.RecordHeader) bool { return string(h.Key) == debezium.MetadataHeader }) {
		return record, nil
	}
	sent := &kgo.Record{}
	for _, header := range record.Headers {
		sent.Headers = append(sent.Headers, kgo.RecordHeader{Key: string(header.Key), Value: header.Value})
	}
	sent, err := debezium.Restore(sent)
	restored := *record
	restored.Headers = consumerMessage(sent).Headers
	return &restored, err
}

// record returns the same result as Marshal followed by producerRecord, with three allocations instead of thirty. At tens of
// thousands of records a second, this saves a sixth of the CPU time. A test compares both results header by header.
func (Marshaler) record(topic string, msg *message.Message) (*kgo.Record, error) {
	if _, taken := msg.Metadata[wkafka.UUIDHeaderKey]; taken {
		return nil, errReserved
	}
	key, keyed := event.Key(msg)
	size := len(msg.UUID) + len(key)
	for _, value := range msg.Metadata {
		size += len(value)
	}
	texts := make([]byte, 0, size)
	part := func(text string) []byte {
		from := len(texts)
		texts = append(texts, text...)
		return texts[from:len(texts):len(texts)]
	}
	record := &kgo.Record{Topic: topic, Value: msg.Payload, Headers: make([]kgo.RecordHeader, 1, 1+len(msg.Metadata))}
	record.Headers[0] = kgo.RecordHeader{Key: wkafka.UUIDHeaderKey, Value: part(msg.UUID)}
	for name, value := range msg.Metadata {
		record.Headers = append(record.Headers, kgo.RecordHeader{Key: name, Value: part(value)})
	}
	if keyed {
		record.Key = part(key)
	}
	return record, nil
}

// producerRecord converts a Marshaler's result to a franz-go record. Nil and empty stay distinct.
func producerRecord(marshaled *sarama.ProducerMessage) (*kgo.Record, error) {
	record := &kgo.Record{Topic: marshaled.Topic, Timestamp: marshaled.Timestamp}
	var err error
	if record.Key, err = encode(marshaled.Key); err != nil {
		return nil, fmt.Errorf("encode key: %w", err)
	}
	if record.Value, err = encode(marshaled.Value); err != nil {
		return nil, fmt.Errorf("encode value: %w", err)
	}
	record.Headers = make([]kgo.RecordHeader, 0, len(marshaled.Headers))
	for _, header := range marshaled.Headers {
		record.Headers = append(record.Headers, kgo.RecordHeader{Key: string(header.Key), Value: header.Value})
	}
	return record, nil
}

func encode(encoder sarama.Encoder) ([]byte, error) {
	if encoder == nil {
		return nil, nil
	}
	return encoder.Encode()
}

// decode returns the message for a record. A decoding error goes into Delivery.Undecodable.
// With noTransaction, an event_id that no inbox row can have is no error. unsteady is told if the Unmarshaler does
// not repeat its result.
func decode(unmarshaler wkafka.Unmarshaler, record *kgo.Record, noTransaction bool, unsteady func(error)) (*message.Message, event.Delivery) {
	d := event.Delivery{Topic: record.Topic, Partition: record.Partition, Offset: record.Offset, Key: record.Key, Timestamp: record.Timestamp}
	if record, d.Undecodable = debezium.Restore(record); d.Undecodable != nil {
		return undecoded(consumerMessage(record)), d
	}
	if own, ok := unmarshaler.(Marshaler); ok {
		if msg := own.message(record); identify(msg, d) == nil || noTransaction {
			return msg, d
		}
	}
	msg, err := unmarshal(unmarshaler, record)
	if err == nil {
		err = identify(msg, d)
		if noTransaction { // the id need not fit into an inbox row
			err = nil
		}
	}
	if err != nil {
		d.Undecodable = err
		return undecoded(consumerMessage(record)), d
	}
	invented, err := inventsUUID(unmarshaler, record, msg, d)
	if _, later := transport.DecodeLater(err); later {
		d.Undecodable = err
		return undecoded(consumerMessage(record)), d
	}
	if invented {
		header.NoteUUID(msg)
	}
	if err != nil {
		unsteady(err)
	}
	return msg, d
}

// message returns the same result as consumerMessage followed by watermill-kafka's DefaultMarshaler, but copies all headers into
// one string. FuzzDecodeAgreesWithUnmarshal compares both results.
func (Marshaler) message(record *kgo.Record) *message.Message {
	size := 0
	for _, header := range record.Headers {
		size += len(header.Key) + len(header.Value)
	}
	var texts strings.Builder
	texts.Grow(size)
	msg := message.NewMessage("", record.Value)
	msg.Metadata = make(message.Metadata, len(record.Headers))
	for _, header := range record.Headers {
		from := texts.Len()
		texts.WriteString(header.Key)
		texts.Write(header.Value)
		text := texts.String()[from:]
		if name, value := text[:len(header.Key)], text[len(header.Key):]; name == wkafka.UUIDHeaderKey {
			msg.UUID = value
		} else {
			msg.Metadata[name] = value
		}
	}
	return msg
}

// unmarshal turns a panic into an error: a damaged record must not stop its partition.
func unmarshal(unmarshaler wkafka.Unmarshaler, record *kgo.Record) (msg *message.Message, err error) {
	// An Unmarshaler may decrypt in place. But the record may be decoded again, or go to the dead-letter topic.
	consumed := consumerMessage(record)
	consumed.Key, consumed.Value = bytes.Clone(record.Key), bytes.Clone(record.Value)
	for _, header := range consumed.Headers {
		header.Value = bytes.Clone(header.Value)
	}
	if panicked := guard.Catch("unmarshaler", func() { msg, err = unmarshaler.Unmarshal(consumed) }); panicked != nil {
		return nil, panicked
	}
	if err == nil && msg == nil {
		err = errors.New("unmarshaler returned no message")
	}
	return msg, guard.Safe(err)
}

// identify fills in a missing event_id and UUID. It runs after every Unmarshaler, including the user's.
func identify(msg *message.Message, d event.Delivery) error {
	if msg.Metadata == nil {
		msg.Metadata = message.Metadata{}
	}
	if msg.Metadata[event.IDKey] == "" {
		msg.Metadata[event.IDKey] = header.DeriveID(d, msg.Payload)
	}
	if msg.UUID == "" {
		msg.UUID = msg.Metadata[event.IDKey]
	}
	return naming.ValidateID(msg.Metadata[event.IDKey])
}

// undecoded returns the message for a record that the Unmarshaler refused: the raw value and the headers that are valid text. The
// event_id is always derived, so a damaged duplicate cannot take the identity of the good record.
func undecoded(record *sarama.ConsumerMessage) *message.Message {
	id := header.DeriveID(delivery(record), record.Value)
	msg := message.NewMessage(id, record.Value)
	for _, header := range record.Headers {
		if len(header.Key) > 0 && utf8.Valid(header.Key) && utf8.Valid(header.Value) {
			msg.Metadata[string(header.Key)] = string(header.Value)
		}
	}
	delete(msg.Metadata, wkafka.UUIDHeaderKey)
	msg.Metadata[event.IDKey] = id
	return msg
}

// otherHeaders returns the value of header.OtherHeadersKey for a record, or "" if the metadata has lost no header.
func otherHeaders(record *kgo.Record, metadata message.Metadata, undecodable bool) string {
	if !undecodable && !mayRepeat(record.Headers) {
		return ""
	}
	last := make(map[string]int, len(record.Headers))
	for i, header := range record.Headers {
		last[header.Key] = i
	}
	var others []map[string]any
	for i, header := range record.Headers {
		value, kept := metadata[header.Key] // an Unmarshaler may drop a name on purpose
		if kept && i != last[header.Key] || undecodable && (!kept || value != string(header.Value)) {
			others = append(others, map[string]any{"name": textOrBase64([]byte(header.Key)), "value": textOrBase64(header.Value)})
		}
	}
	if others == nil {
		return ""
	}
	if earlier, ok := metadata[header.OtherHeadersKey]; ok { // the result takes its place
		others = append(others, map[string]any{"name": header.OtherHeadersKey, "value": textOrBase64([]byte(earlier))})
	}
	encoded, _ := json.Marshal(others) // strings and bytes always encode
	return string(encoded)
}

// mayRepeat compares names without allocating. That would take too long for very many headers.
func mayRepeat(headers []kgo.RecordHeader) bool {
	if len(headers) > 128 {
		return true
	}
	for i := range headers {
		for j := range i {
			if headers[i].Key == headers[j].Key {
				return true
			}
		}
	}
	return false
}

func textOrBase64(b []byte) any {
	if utf8.Valid(b) && bytes.IndexByte(b, 0) < 0 {
		return string(b)
	}
	return map[string][]byte{"base64": b}
}

func delivery(record *sarama.ConsumerMessage) event.Delivery {
	return event.Delivery{
		Topic:     record.Topic,
		Partition: record.Partition,
		Offset:    record.Offset,
		Key:       record.Key,
		Timestamp: record.Timestamp,
	}
}

func consumerMessage(record *kgo.Record) *sarama.ConsumerMessage {
	consumed := &sarama.ConsumerMessage{
		Topic:     record.Topic,
		Partition: record.Partition,
		Offset:    record.Offset,
		Key:       record.Key,
		Value:     record.Value,
		Timestamp: record.Timestamp,
	}
	size := 0
	for _, header := range record.Headers {
		size += len(header.Key)
	}
	keys, headers := make([]byte, 0, size), make([]sarama.RecordHeader, len(record.Headers)) // shared by all headers
	consumed.Headers = make([]*sarama.RecordHeader, len(headers))
	for n, header := range record.Headers {
		keys = append(keys[len(keys):], header.Key...)
		headers[n] = sarama.RecordHeader{Key: keys[:len(keys):len(keys)], Value: header.Value}
		consumed.Headers[n] = &headers[n]
	}
	return consumed
}
