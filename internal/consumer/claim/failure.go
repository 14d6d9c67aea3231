package claim

import (
	"context"
	"time"
)

// Failure is the last error of a claimed event. It is the zero value if the event has not failed, or has asked to wait.
type Failure struct {
	Fingerprint string
	// Wake brings forward the next round of n parked events with that fingerprint. No pause becomes shorter than shortest.
	// Wake skips events that are due in more than longest.
	Wake func(ctx context.Context, n int, shortest, longest time.Duration) error
}

type failureKey struct{}

// WithFailure returns the context for the message of a claimed event.
func WithFailure(ctx context.Context, f Failure) context.Context {
	return context.WithValue(ctx, failureKey{}, f)
}

// FailureOf returns the Failure of the event that ctx comes from.
func FailureOf(ctx context.Context) Failure {
	f, _ := ctx.Value(failureKey{}).(Failure)
	return f
}
