package txcontext

import "context"

// Cause is what follow-ups take from the event that a handler is handling. It has copies of the values, because a goroutine may
// publish after its handler has returned, while the consumer changes the event's metadata.
type Cause struct {
	// EventID is the id of the inbox row.
	EventID string

	Tenant, CorrelationID, Traceparent, Tracestate string

	// The other fields tell a follow-up from a copy of the event.
	UUID, CausationID string
	Poisoned          bool // the event has the metadata of an earlier failure
}

type causeKey struct{}

// CauseOf returns the event whose handler ctx comes from, or nil. It does not depend on a transaction, so Without keeps it.
func CauseOf(ctx context.Context) *Cause {
	cause, _ := ctx.Value(causeKey{}).(*Cause)
	return cause
}
