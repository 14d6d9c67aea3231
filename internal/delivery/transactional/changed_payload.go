package transactional

// A user's middleware in front of the pipeline's Middleware may change the payload, for example to decompress it. A parked event passes
// that middleware again in its next round. If the inbox stored the changed payload, it would be decompressed twice.
//
// So the changes are undone before the consumer sees the message, and are repeated just for the handler.

import (
	"bytes"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/delivery"
)

// outerChanges remembers what earlier middleware has made of a message. It is safe for concurrent use.
type outerChanges struct {
	changed atomic.Pointer[message.Message] // nil unless undo has replaced a message
}

// undo returns the message for the consumer. That is msg, unless middleware has replaced its payload. Then it is a copy of delivered, the
// subscriber's message. But if middleware has also set another event_id, as IDFromDebezium does, the original would count as another event.
// So msg stays then too.
func (c *outerChanges) undo(msg, delivered *message.Message) *message.Message {
	hasOtherID := msg.Metadata[event.IDKey] != delivered.Metadata[event.IDKey]
	if hasOtherID || bytes.Equal(msg.Payload, delivered.Payload) {
		return msg
	}
	c.changed.Store(msg)
	original := delivered.Copy()
	original.SetContext(msg.Context())
	return original
}

// redo repeats on the handler's message what undo has taken back.
func (c *outerChanges) redo(msg, delivered *message.Message) {
	changed, before := c.changed.Load(), delivered.Metadata
	if changed == nil {
		return
	}
	msg.UUID, msg.Payload = changed.UUID, changed.Payload
	// Repeat only the differences, because msg may have metadata that the consumer has added, such as an event_id.
	for key := range before {
		if _, kept := changed.Metadata[key]; !kept {
			delete(msg.Metadata, key)
		}
	}
	for key, value := range changed.Metadata {
		if earlier, had := before[key]; !had || earlier != value {
			msg.Metadata[key] = value
		}
	}
}

// passOnPoisonMark takes the result of undo and its argument. If the event has become a dead letter, the consumer has marked the first.
// Outer middleware looks for that mark on the second.
func passOnPoisonMark(original, msg *message.Message) {
	if original == msg {
		return
	}
	if reason, dead := original.Metadata[delivery.ReasonKey]; dead {
		delivery.MarkPoisoned(msg, reason)
	}
}
