package inbox

import (
	"cmp"
	"context"
	"errors"
	"time"
)

// Limits bound one transaction, so that a frozen or lost process cannot hold an event for ever. The public package's Limits
// explains the fields.
type Limits struct {
	HandlerTimeout time.Duration // the time for the effect, unless its context ends sooner
	IdleTimeout    time.Duration // how long the transaction may run no statement; with 0, the effect's time plus idleMargin
	LockTimeout    time.Duration // how long a statement waits for a lock; see effectLockMS for those of the effect
}

// idleMargin is added to an effect's budget to get the default of Limits.IdleTimeout.
const idleMargin = 15 * time.Second

// longestEffect keeps an effect's budget and idleMargin within PostgreSQL's time limits, which end below 25 days.
const longestEffect = 24 * 24 * time.Hour

func (l *Limits) setDefaults() {
	l.HandlerTimeout = min(cmp.Or(l.HandlerTimeout, 30*time.Second), longestEffect)
	l.LockTimeout = cmp.Or(l.LockTimeout, 10*time.Second)
}

// Validate returns an error that names every invalid field.
func (l Limits) Validate() error {
	return errors.Join(
		NotNegative("HandlerTimeout", l.HandlerTimeout),
		NotNegative("IdleTimeout", l.IdleTimeout),
		NotNegative("LockTimeout", l.LockTimeout))
}

// budgetLeft returns how long an effect may take if it starts now: HandlerTimeout, or the time until ctx ends if that is shorter.
func (l Limits) budgetLeft(ctx context.Context) time.Duration {
	allowed := l.HandlerTimeout
	if deadline, ok := ctx.Deadline(); ok {
		allowed = min(allowed, max(time.Until(deadline), 0))
	}
	return allowed
}

// effectLockMS returns the lock_timeout for the statements of an effect, in milliseconds. It is at least 1, because 0 means no
// limit.
//
// A wait for a lock should end by lock_timeout, which counts as no attempt, and not by the end of the budget. So a LockTimeout
// above two thirds of the budget is cut to one third. It is a third because PostgreSQL may wait for two locks to get one contended
// row, and each wait has the full limit. For example, the default of 10 s stays with a budget of 30 s, and becomes 4 s with a
// budget of 12 s.
func (l Limits) effectLockMS(budget time.Duration) int64 {
	wait := l.LockTimeout
	twoThirds := budget - budget/3
	if wait > twoThirds {
		wait = budget / 3
	}
	return max(wait.Milliseconds(), 1)
}
