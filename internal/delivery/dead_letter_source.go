package delivery

// A user's Unmarshaler may decrypt a record. The dead-letter record must not take that clear text to the broker, and it must pass the same
// Unmarshaler when it is put back. So it gets the bytes of the event's header.Source.

import (
	"errors"
	"maps"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/inbox"
)

// withheldReason is the value of header.WithheldKey.
const withheldReason = "the Unmarshaler may have decrypted this event, and the inbox lacks its record's bytes, because a refill, " +
	`a correction or an older release has stored it: use "millrace dlq replay"`

var errWithheld = errors.New(`the dead-letter record was put back, but lacks its event's payload: use "millrace dlq replay"`)

// undecoded returns the payload and the metadata with which the event may go back to the broker. Do not change them.
func undecoded(e inbox.Event) *message.Message {
	if e.Source == nil {
		return &message.Message{Payload: e.Payload, Metadata: e.Headers}
	}
	msg := &message.Message{Payload: e.Source.Value, Metadata: maps.Clone(e.Source.Headers)}
	if e.Source.Lost { // a nil payload would be a tombstone
		msg.Payload, msg.Metadata = []byte{}, message.Metadata{header.WithheldKey: withheldReason}
	}
	header.Unpack(msg)
	if isReturned(msg.Metadata, e.Delivery.Topic) {
		msg.Metadata = restoreOriginal(msg.Metadata)
	}
	if uuid, ok := e.Headers[event.UUIDKey]; ok {
		msg.Metadata[event.UUIDKey] = uuid
	}
	return msg
}

// isWithheld reports whether the event is a dead-letter record without its event's payload, and is back on that event's topic.
func isWithheld(e inbox.Event) bool {
	return len(e.Payload) == 0 && e.Headers[header.WithheldKey] != "" && e.Headers[TopicKey] == e.Delivery.Topic
}
