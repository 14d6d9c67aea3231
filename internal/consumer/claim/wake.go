package claim

import (
	"context"
	"time"
)

// Waker brings forward the next round of two parked events that have failed with the same error as the claimed one. Their pause
// stays at least shortest. It leaves events that are due in more than longest.
type Waker func(ctx context.Context, shortest, longest time.Duration) error

type wakerKey struct{}

// WithWaker returns the context for the message of a claimed event. w is nil if the event has not failed, or has asked to wait.
func WithWaker(ctx context.Context, w Waker) context.Context {
	return context.WithValue(ctx, wakerKey{}, w)
}

// WakerOf returns the Waker of the event that ctx comes from, or nil.
func WakerOf(ctx context.Context) Waker {
	w, _ := ctx.Value(wakerKey{}).(Waker)
	return w
}
