package delivery

// On a user's router, a parked event has rounds for a day unless Park limits them. The inbox keeps that time as it does for a call.

import (
	"context"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/consumer/external"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// isLimitedByTime reports whether a time limits the event's rounds, and not their number.
func (d *Delivery) isLimitedByTime() bool {
	return d.call != nil && d.call.limitByTime || d.hasRetryClock()
}

// hasRetryClock reports whether a time limits the event's rounds, although it has no call.
func (d *Delivery) hasRetryClock() bool {
	return d.msgState.limitsByTime() || d.noTx != nil && d.noTx.of.config.Calls.LimitByTime
}

// startRetryClock returns the record of how long an event has been retried, counted from the first of its later rounds that fails. end
// deletes that record once the event no longer waits. An event's first attempts need no statement for that, so their clock is nil.
func (s *Settler) startRetryClock(ctx context.Context, running *external.Running) (retryClock *external.Lease, end func()) {
	row, replayed := inbox.ReplayedFromContext(ctx)
	if !replayed || row.Rounds < 0 {
		return nil, func() {}
	}
	retryClock = external.NewLease(s.DB, s.Schema, running, external.Event{Consumer: row.Consumer, ID: row.EventID, Deaths: row.Deaths})
	if row.Rounds > 0 {
		retryClock.Inherit()
	}
	return retryClock, func() {
		ctx, cancel := postgres.Settling(ctx)
		defer cancel()
		if err := retryClock.Release(ctx); err != nil {
			s.Logger.Info("Cannot delete the time of an event's first round; a later round deletes it",
				watermill.LogFields{"consumer": row.Consumer, "event_id": row.EventID, "error": Describe(err)})
		}
	}
}

// tried returns how long the later rounds of an event with a retry clock have been failing.
func (d *Delivery) tried() (external.Times, error) {
	var retryClock *external.Lease
	if d.noTx != nil {
		retryClock = d.noTx.retryClock
	} else if d.msgState != nil {
		retryClock = d.msgState.retryClock.Load()
	}
	if retryClock == nil {
		return external.Times{}, nil
	}
	ctx, cancel := postgres.Settling(d.ctx)
	defer cancel()
	return retryClock.Times(ctx, "", 0)
}
