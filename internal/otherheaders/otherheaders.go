// Package otherheaders carries the value of event.OtherHeadersKey from the Kafka subscriber to middleware.DeadLetter. It is not in the
// message's metadata, so a handler sees the same metadata as with Watermill's subscriber.
package otherheaders

import "context"

type key struct{}

// With returns a context that carries the encoded headers, or ctx itself if there are none.
func With(ctx context.Context, encoded string) context.Context {
	if encoded == "" {
		return ctx
	}
	return context.WithValue(ctx, key{}, encoded)
}

// From returns the encoded headers, or "".
func From(ctx context.Context) string {
	encoded, _ := ctx.Value(key{}).(string)
	return encoded
}
