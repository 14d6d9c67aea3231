package kafka

import (
	"bytes"
	"errors"
	"slices"

	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/transport"
)

const unsteadyLine = "The Unmarshaler does not repeat its result"

var (
	errPayloadsDiffer = errors.New("two calls for one record have returned different payloads, so its next delivery can take effect again " +
		"or become a dead letter: return the same bytes each time, for example by sorting a map's keys")
	errNotRepeated = errors.New("it has decoded a record and then failed for the same record, so its UUID may be random, and the event's id " +
		"is derived from the record: let it decode a record twice, or set the metadata event_id")
)

// inventsUUID reports whether msg has a derived id, and a UUID that a second call of the Unmarshaler does not repeat. As the id, such a
// UUID would make another event of each delivery. The error is only for the log, unless it asks to wait.
//
// A failed call proves nothing, so it is made once more. If that fails too, only a UUID that is part of the record counts as stable.
func inventsUUID(unmarshaler wkafka.Unmarshaler, record *kgo.Record, msg *message.Message, d event.Delivery) (bool, error) {
	id := msg.Metadata[event.IDKey]
	sent := func(h kgo.RecordHeader) bool { return h.Key == wkafka.UUIDHeaderKey && string(h.Value) == msg.UUID }
	if msg.UUID == id || slices.ContainsFunc(record.Headers, sent) || header.IsOwnID(id, d, msg.Payload) {
		return false, nil
	}
	for range 2 {
		second, err := unmarshal(unmarshaler, record)
		switch _, later := transport.DecodeLater(err); {
		case later:
			return false, err
		case err != nil:
		case bytes.Equal(second.Payload, msg.Payload):
			return second.UUID != msg.UUID, nil
		default:
			return second.UUID != msg.UUID, errPayloadsDiffer
		}
	}
	has := func(part []byte) bool { return bytes.Contains(part, []byte(msg.UUID)) }
	if has(record.Value) || has(record.Key) || slices.ContainsFunc(record.Headers, func(h kgo.RecordHeader) bool { return has(h.Value) }) {
		return false, nil
	}
	return true, errNotRepeated
}
