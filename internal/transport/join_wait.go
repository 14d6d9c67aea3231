package transport

import (
	"context"
	"time"
)

// JoinLimit is the longest wait for a group that is normal.
const JoinLimit = 15 * time.Second

// SessionAdvice says how to shorten a group's wait for a killed member, and what that costs.
const SessionAdvice = "A SessionTimeout of 10 s shortens that wait, but a process that is frozen or cut off for 7 s can then lose its partitions"

// JoinWait says how long one subscription has waited to join its group.
type JoinWait struct {
	Topic  string
	Lasted time.Duration // 0 for a member of the group
	Cause  error         // not nil if Lasted is above 0
}

type joinKey struct{}

// WithJoinReport returns a context under which kafka.Subscriber.Stats calls f for each subscription with a group, before it returns.
// Stats returns partitions, and a waiting subscription has none. An error would change what callers get at each start.
func WithJoinReport(ctx context.Context, f func(JoinWait)) context.Context {
	return context.WithValue(ctx, joinKey{}, f)
}

// ReportJoin calls the function of WithJoinReport, if ctx has one.
func ReportJoin(ctx context.Context, w JoinWait) {
	if f, ok := ctx.Value(joinKey{}).(func(JoinWait)); ok {
		f(w)
	}
}
