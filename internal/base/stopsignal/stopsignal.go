// Package stopsignal carries the channel of event.Stopping from a subscriber to its handlers.
package stopsignal

import "context"

type key struct{}

// With returns a context that has the channel. A subscriber closes the channel when it starts to wait for its running handlers.
func With(ctx context.Context, stopping <-chan struct{}) context.Context {
	return context.WithValue(ctx, key{}, stopping)
}

// From returns the channel of With, or nil.
func From(ctx context.Context) <-chan struct{} {
	stopping, _ := ctx.Value(key{}).(<-chan struct{})
	return stopping
}
