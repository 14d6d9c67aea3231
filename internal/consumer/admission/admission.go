// Package admission tells the inbox on which terms a consumer has admitted an event. The event may then wait long for its turn, and
// no deadline of its context ends that wait.
package admission

import (
	"context"
	"time"
)

// Terms apply to one attempt. The zero value sets none.
type Terms struct {
	// BeginTimeout limits the time from the event's turn until its handler: the wait for a connection, and the first statements.
	BeginTimeout time.Duration
	// Revoked returns the reason for which the handler must not begin any more, or nil. It may be nil, and must not block.
	Revoked func() error
	// NoHandler says that only Millrace's own statements run in the transaction. It then needs none of the handlers' slots.
	NoHandler bool
	// Acked is closed once the subscriber has an ack for the event, which then does not come again. It may be nil.
	Acked <-chan struct{}
}

// key names the event, because a handler can pass its context to the inbox for another event.
type key struct{ consumer, eventID string }

// With returns the context for an attempt of the event.
func With(ctx context.Context, consumer, eventID string, t Terms) context.Context {
	return context.WithValue(ctx, key{consumer, eventID}, t)
}

// Of returns the terms of the event.
func Of(ctx context.Context, consumer, eventID string) Terms {
	t, _ := ctx.Value(key{consumer, eventID}).(Terms)
	return t
}

// Check returns the result of Revoked.
func (t Terms) Check() error {
	if t.Revoked == nil {
		return nil
	}
	return t.Revoked()
}
