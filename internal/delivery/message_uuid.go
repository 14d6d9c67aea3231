package delivery

import (
	"context"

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
	if id != "" && msg.UUID == msg.Metadata[event.UUIDKey] { // the subscriber has derived the id, because this UUID is random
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
	msg.SetContext(context.WithValue(msg.Context(), tookUUIDKey{}, true))
}

type tookUUIDKey struct{}

// tookUUID reports whether TakeUUID has identified the message with this context.
func tookUUID(ctx context.Context) bool { return ctx.Value(tookUUIDKey{}) != nil }

// repeatedUUIDAdvice ends the error about a repeated id that is from TakeUUID.
const repeatedUUIDAdvice = " (the message has no event_id, so its UUID is the id: the producer or the subscriber's Unmarshaler " +
	"must give each event a UUID or an event_id of its own)"
