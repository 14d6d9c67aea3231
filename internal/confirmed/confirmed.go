// Package confirmed carries a topic's confirmed number of partitions from the relay to the Kafka publisher. The number travels in
// the context of the messages, so it passes through middlewares and wrapped publishers.
package confirmed

import "context"

type key struct{}

// With returns a context that carries the number.
func With(ctx context.Context, partitions int32) context.Context {
	return context.WithValue(ctx, key{}, partitions)
}

// Partitions returns the number, or 0 if it is unknown.
func Partitions(ctx context.Context) int32 {
	n, _ := ctx.Value(key{}).(int32)
	return n
}

type lookKey struct{}

// OnlyLook returns a context under which the publisher reports a topic's partitions without confirming them. A confirmed topic
// counts as one that relays send to, so its keys are not checked.
func OnlyLook(ctx context.Context) context.Context { return context.WithValue(ctx, lookKey{}, true) }

// IsOnlyLook reports whether the context comes from OnlyLook.
func IsOnlyLook(ctx context.Context) bool { return ctx.Value(lookKey{}) != nil }
