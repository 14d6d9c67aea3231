package inbox

import (
	"context"
	"time"
)

// A router stands between a Subscriber and the consumer's core, and passes on only the message. So all that the core must know about
// a claimed event travels in that message's context, as one value.

// Claim is what a Subscriber tells the consumer about an event that it has claimed. The zero value stands for an event from the broker.
type Claim struct {
	// Failure is the event's last error.
	Failure Failure
	// Attempted means that a handler has had the event. It must then not become a skip, even if its route is gone.
	Attempted bool
	// Renew is what Keep calls. It may be nil.
	Renew func(ctx context.Context) (stop func())

	mark *replayMark // names the event's row, and leads to the worker that has emitted it
}

// Failure is the last error of a claimed event. It is the zero value if the event has not failed, or has asked to wait.
type Failure struct {
	Fingerprint string
	// Wake brings forward the next round of n parked events with that fingerprint. No pause becomes shorter than shortest.
	// Wake skips events that are due in more than longest.
	Wake func(ctx context.Context, n int, shortest, longest time.Duration) error
}

type claimKey struct{}

// WithClaim returns the context for the message of a claimed event.
func WithClaim(ctx context.Context, c Claim) context.Context {
	return context.WithValue(ctx, claimKey{}, c)
}

// ClaimOf returns the Claim of the message that ctx comes from.
func ClaimOf(ctx context.Context) Claim {
	c, _ := ctx.Value(claimKey{}).(Claim)
	return c
}

// Keep renews the claim, if there is one, while its event waits or runs. Call stop before the event's result is stored, because a
// later renewal would postpone its next round.
func (c Claim) Keep(ctx context.Context) (stop func()) {
	if c.Renew == nil {
		return func() {}
	}
	return c.Renew(ctx)
}
