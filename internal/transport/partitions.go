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

type partitionerKey struct{}

// WithPartitioner returns a context for messages that carries their outbox's partitioner.
func WithPartitioner(ctx context.Context, name string) context.Context {
	return context.WithValue(ctx, partitionerKey{}, name)
}

type followKey struct{}

// WithFollow returns a context for messages that go to a publisher of the user's, which may be a wrapper around kafka.Publisher. Only
// that one calls follow, which adds the outbox's partitioner to a context. So the relays of other brokers run no statement for it.
func WithFollow(ctx context.Context, follow func(context.Context) (context.Context, error)) context.Context {
	return context.WithValue(ctx, followKey{}, follow)
}

// Follow returns the result of the function of WithFollow, or ctx if it has none.
func Follow(ctx context.Context) (context.Context, error) {
	if follow, ok := ctx.Value(followKey{}).(func(context.Context) (context.Context, error)); ok {
		return follow(ctx)
	}
	return ctx, nil
}

// Partitioner returns the name of WithPartitioner, or "" if it is unknown.
func Partitioner(ctx context.Context) string {
	name, _ := ctx.Value(partitionerKey{}).(string)
	return name
}
