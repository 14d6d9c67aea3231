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

type sourceKey struct{}

// WithSource returns the context for a message with that Source. Only the context can carry it from a subscriber through a router.
func WithSource(ctx context.Context, source *Source) context.Context {
	if source == nil {
		return ctx
	}
	return context.WithValue(ctx, sourceKey{}, source)
}

// SourceOf returns the value of WithSource, or nil.
func SourceOf(ctx context.Context) *Source {
	source, _ := ctx.Value(sourceKey{}).(*Source)
	return source
}
