package transport

import "context"

// Lease is closed when a sender has lost its right to send. Another process may then send the same events and newer ones, so a further
// try could put an old state behind a new one. The nil Lease never ends.
//
// The end of a context cannot say this: a caller that only stops waiting still wants its messages to arrive.
type Lease <-chan struct{}

// Ended reports whether the right to send is lost.
func (l Lease) Ended() bool {
	select {
	case <-l:
		return true
	default:
		return false
	}
}

type leaseKey struct{}

// WithLease returns a context for messages that may be sent only until the lease ends.
func WithLease(ctx context.Context, lease Lease) context.Context {
	return context.WithValue(ctx, leaseKey{}, lease)
}

// LeaseOf returns the lease of WithLease, or nil.
func LeaseOf(ctx context.Context) Lease {
	lease, _ := ctx.Value(leaseKey{}).(Lease)
	return lease
}
