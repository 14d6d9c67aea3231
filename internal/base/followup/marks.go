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

// notes is what a message's context tells the outbox, across a user's decorators of the publisher.
type notes struct {
	mark    Mark
	marked  bool
	ownUUID string
}

type notesKey struct{}

func notesIn(ctx context.Context) notes {
	n, _ := ctx.Value(notesKey{}).(notes)
	return n
}

func (n notes) into(ctx context.Context) context.Context {
	return context.WithValue(ctx, notesKey{}, n)
}

// WithMark returns a context that carries m.
func WithMark(ctx context.Context, m Mark) context.Context {
	n := notesIn(ctx)
	n.mark, n.marked = m, true
	return n.into(ctx)
}

// MarkOf returns the mark of the message with this context and event_id. The result is false if it has none.
func MarkOf(ctx context.Context, eventID string) (Mark, bool) {
	if n := notesIn(ctx); n.marked && n.mark.EventID == eventID {
		return n.mark, true
	}
	return Mark{}, false
}

// WithOwnUUID returns the context for a returned message whose UUID was replaced by its derived id.
func WithOwnUUID(ctx context.Context, uuid string) context.Context {
	n := notesIn(ctx)
	n.ownUUID = uuid
	return n.into(ctx)
}

// OwnUUID returns the value of WithOwnUUID, or "".
func OwnUUID(ctx context.Context) string { return notesIn(ctx).ownUUID }
