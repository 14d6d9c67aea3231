package transport

import "context"

type partitionsKey struct{}

// WithPartitions returns a context for messages that carries their topic's confirmed number of partitions.
func WithPartitions(ctx context.Context, partitions int32) context.Context {
	return context.WithValue(ctx, partitionsKey{}, partitions)
}

// Partitions returns the number, or 0 if it is unknown.
func Partitions(ctx context.Context) int32 {
	n, _ := ctx.Value(partitionsKey{}).(int32)
	return n
}

type lookKey struct{}

// OnlyLook returns a context under which the publisher reports a topic's partitions without confirming them. A confirmed topic
// counts as one that relays send to, so its keys are not checked.
func OnlyLook(ctx context.Context) context.Context { return context.WithValue(ctx, lookKey{}, true) }

// IsOnlyLook reports whether the context comes from OnlyLook.
func IsOnlyLook(ctx context.Context) bool { return ctx.Value(lookKey{}) != nil }
