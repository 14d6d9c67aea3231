package delivery

import (
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/format/header"
)

// KnownByUUID reports whether a message has no event_id of its own, and a UUID that can serve as one.
func KnownByUUID(msg *message.Message) bool {
	ctx, id := msg.Context(), msg.Metadata[event.IDKey]
	if _, replayed := inbox.ReplayedFromContext(ctx); replayed || msg.UUID == id || event.ValidateID(msg.UUID) != nil {
		return false
	}
	record, _ := Locate(ctx)
	return !header.IsOwnID(id, record, msg.Payload)
}

// TakeUUID makes the message's UUID its event_id.
func TakeUUID(msg *message.Message) {
	if msg.Metadata == nil {
		msg.Metadata = message.Metadata{}
	}
	msg.Metadata[event.IDKey] = msg.UUID
}
