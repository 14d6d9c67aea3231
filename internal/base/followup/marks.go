package followup

import "context"

// Mark is what outbox.WithEventIDs or a pipeline's Publisher tells the outbox about a message. It travels in the message's context,
// which an envelope of Watermill's forwarder keeps, and which is never stored.
type Mark struct {
	// EventID ties the mark to its message, because another message can inherit the context.
	EventID string
	// Generated means that the decorator has made the id, so a handler may derive another.
	Generated bool
	// KeepsBytes means that the publisher encodes the metadata that the outbox would refuse.
	KeepsBytes bool
}

type markKey struct{}

// WithMark returns a context that carries m.
func WithMark(ctx context.Context, m Mark) context.Context {
	return context.WithValue(ctx, markKey{}, m)
}

// MarkOf returns the mark of the message with this context and event_id. The result is false if it has none.
func MarkOf(ctx context.Context, eventID string) (Mark, bool) {
	if m, ok := ctx.Value(markKey{}).(Mark); ok && m.EventID == eventID {
		return m, true
	}
	return Mark{}, false
}

type ownUUIDKey struct{}

// WithOwnUUID returns the context for a returned message whose UUID was replaced by its derived id.
func WithOwnUUID(ctx context.Context, uuid string) context.Context {
	return context.WithValue(ctx, ownUUIDKey{}, uuid)
}

// OwnUUID returns the value of WithOwnUUID, or "".
func OwnUUID(ctx context.Context) string {
	uuid, _ := ctx.Value(ownUUIDKey{}).(string)
	return uuid
}
