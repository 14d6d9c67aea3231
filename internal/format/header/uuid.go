package header

import (
	"cmp"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

// UUID returns the message UUID of a stored event. The tables have no column for it.
func UUID(metadata message.Metadata, eventID string) string {
	return cmp.Or(metadata[event.UUIDKey], eventID)
}

// HasCopiedUUID reports whether event.UUIDKey names another message than the one with this UUID. Do not store that key, or the
// message would return with the UUID of the message that its metadata was copied from.
func HasCopiedUUID(metadata message.Metadata, uuid string) bool {
	noted, ok := metadata[event.UUIDKey]
	return ok && noted != uuid
}

// NoteUUID makes the message's UUID the result of [UUID], unless it is empty. The message must have its event_id.
func NoteUUID(msg *message.Message) {
	delete(msg.Metadata, event.UUIDKey)
	if msg.UUID != "" && msg.UUID != msg.Metadata[event.IDKey] {
		msg.Metadata[event.UUIDKey] = msg.UUID
	}
}
