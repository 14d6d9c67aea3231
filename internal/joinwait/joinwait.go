// Package joinwait tells the caller of kafka.Subscriber.Stats how long each subscription has waited to join its group.
//
// Stats returns partitions, and a waiting subscription has none. An error would change what callers get at each start. So the
// answer goes to a function in the context, which also passes through a function that wraps Stats.
package joinwait

import (
	"context"
	"time"
)

// Limit is the longest wait that is normal.
const Limit = 15 * time.Second

// Wait is the state of one subscription.
type Wait struct {
	Topic  string
	Lasted time.Duration // 0 for a member of the group
	Cause  error         // not nil if Lasted is above 0
}

type key struct{}

// With returns a context under which Stats calls f for each subscription with a group, before it returns.
func With(ctx context.Context, f func(Wait)) context.Context { return context.WithValue(ctx, key{}, f) }

// Report calls the function of With, if ctx has one.
func Report(ctx context.Context, w Wait) {
	if f, ok := ctx.Value(key{}).(func(Wait)); ok {
		f(w)
	}
}
