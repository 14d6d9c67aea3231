package claim

import "context"

// Keeper renews the claim of one event until stop is called.
type Keeper func(ctx context.Context) (stop func())

type keeperKey struct{}

// WithKeeper returns the context for the message of a claimed event.
func WithKeeper(ctx context.Context, k Keeper) context.Context {
	return context.WithValue(ctx, keeperKey{}, k)
}

// Keep renews the claim of the event that ctx comes from, if it has one. Call stop before the event's result is stored, because a later
// renewal would postpone its next round.
func Keep(ctx context.Context) (stop func()) {
	if keep, ok := ctx.Value(keeperKey{}).(Keeper); ok {
		return keep(ctx)
	}
	return func() {}
}
