package header

import "context"

// Source is the Kafka record of a message that a user's Unmarshaler has made. That Unmarshaler may have decrypted the payload or the
// metadata. So whatever Millrace sends back to the broker gets the record's bytes instead.
type Source struct {
	Value   []byte // nil for a tombstone
	Headers map[string]string

	// Lost means that the message comes from an inbox row without a Source. The other fields are then empty.
	Lost bool
}

// WithheldKey says why a dead-letter record has neither its event's payload nor its metadata.
const WithheldKey = "millrace_withheld"

// Remainder is what a record has beyond its message. Only the context can carry it from a subscriber through a router.
type Remainder struct {
	// Source is nil unless a user's Unmarshaler has made the message.
	Source *Source
	// Others is the value of OtherHeadersKey, or "". It is not in the message's metadata, so a handler sees the same metadata as with
	// Watermill's subscriber.
	Others string
}

type remainderKey struct{}

// WithRemainder returns the context for a record's message. Most records have no remainder, and keep ctx.
func WithRemainder(ctx context.Context, r Remainder) context.Context {
	var value any
	switch {
	case r.Others != "":
		value = r
	case r.Source != nil: // behind an Unmarshaler, each record has one, and a pointer alone costs no allocation
		value = r.Source
	default:
		return ctx
	}
	return context.WithValue(ctx, remainderKey{}, value)
}

// RemainderOf returns the value of WithRemainder, or the zero value.
func RemainderOf(ctx context.Context) Remainder {
	switch value := ctx.Value(remainderKey{}).(type) {
	case Remainder:
		return value
	case *Source:
		return Remainder{Source: value}
	}
	return Remainder{}
}
