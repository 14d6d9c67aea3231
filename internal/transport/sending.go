package transport

import "context"

// A relay reaches its publisher through Watermill's interface, and a user's wrapper may stand between the two. So all that the publisher
// must know beyond the messages travels in their context, as one value. Each function With sets one part of it, and keeps the others.

// sending is that value.
type sending struct {
	lease        LeaseSignal
	partitions   int32
	onlyLook     bool
	partitioners Partitioners
	follow       func(ctx context.Context, topic string) (context.Context, error)
	rows         any
}

type sendingKey struct{}

// sendingContext carries a sending. context.WithValue would need two allocations for that, and a batch can be a single event.
type sendingContext struct {
	context.Context //nolint:containedctx // it is a context
	sending
}

func (c *sendingContext) Value(key any) any {
	if key == (sendingKey{}) {
		return &c.sending
	}
	return c.Context.Value(key)
}

func sendingIn(ctx context.Context) sending {
	if s, ok := ctx.Value(sendingKey{}).(*sending); ok {
		return *s
	}
	return sending{}
}

func (s sending) into(ctx context.Context) context.Context { return &sendingContext{ctx, s} }

// WithLease returns a context for messages that may be sent only until the lease ends.
func WithLease(ctx context.Context, lease LeaseSignal) context.Context {
	s := sendingIn(ctx)
	s.lease = lease
	return s.into(ctx)
}

// LeaseOf returns the signal of WithLease, or nil.
func LeaseOf(ctx context.Context) LeaseSignal { return sendingIn(ctx).lease }

// WithPartitions returns a context for messages that carries their topic's confirmed number of partitions.
func WithPartitions(ctx context.Context, partitions int32) context.Context {
	s := sendingIn(ctx)
	s.partitions = partitions
	return s.into(ctx)
}

// Partitions returns the number, or 0 if it is unknown.
func Partitions(ctx context.Context) int32 { return sendingIn(ctx).partitions }

// OnlyLook returns a context under which the publisher reports a topic's partitions without confirming them. A confirmed topic
// counts as one that relays send to, so its keys are not checked.
func OnlyLook(ctx context.Context) context.Context {
	s := sendingIn(ctx)
	s.onlyLook = true
	return s.into(ctx)
}

// IsOnlyLook reports whether the context comes from OnlyLook.
func IsOnlyLook(ctx context.Context) bool { return sendingIn(ctx).onlyLook }

// WithPartitioners returns a context for messages that carries their outbox's partitioners.
func WithPartitioners(ctx context.Context, p Partitioners) context.Context {
	s := sendingIn(ctx)
	s.partitioners = p
	return s.into(ctx)
}

// PartitionersOf returns the value of WithPartitioners, or the zero value.
func PartitionersOf(ctx context.Context) Partitioners { return sendingIn(ctx).partitioners }

// WithFollow returns a context for messages that go to a publisher of the user's, which may be a wrapper around kafka.Publisher. Only
// kafka.Publisher calls follow, which adds the outbox's partitioners to a context. So the relays of other brokers run no statement for it.
func WithFollow(ctx context.Context, follow func(ctx context.Context, topic string) (context.Context, error)) context.Context {
	s := sendingIn(ctx)
	s.follow = follow
	return s.into(ctx)
}

// Follow returns the result of the function of WithFollow, or ctx if it has none.
func Follow(ctx context.Context, topic string) (context.Context, error) {
	if follow := sendingIn(ctx).follow; follow != nil {
		return follow(ctx, topic)
	}
	return ctx, nil
}

// WithRows returns a context for a batch that goes to the log in PostgreSQL. rows describes the batch's rows in the outbox, in a type
// that only package outbox can name.
func WithRows(ctx context.Context, rows any) context.Context {
	s := sendingIn(ctx)
	s.rows = rows
	return s.into(ctx)
}

// RowsOf returns the value of WithRows, or nil.
func RowsOf(ctx context.Context) any { return sendingIn(ctx).rows }
