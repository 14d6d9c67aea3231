package delivery

// On a user's router, a parked event has rounds for a day unless Park limits them. The inbox keeps that time as it does for a call.

import (
	"context"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/consumer/external"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// hasDay reports whether a day limits the event's rounds, although it has no call.
func (d *Delivery) hasDay() bool {
	return d.ticket.patient() || d.noTx != nil && d.noTx.of.config.Calls.Patient
}

// beginDay lets an event's day count from the first of its later rounds that fails. end deletes that time once the event no longer waits.
// An event's first attempts need no statement for that, so their day is nil.
func (k *Settler) beginDay(ctx context.Context, running *external.Running) (day *external.Lease, end func()) {
	row, replayed := inbox.ReplayedFromContext(ctx)
	if !replayed || row.Rounds < 0 {
		return nil, func() {}
	}
	day = external.NewLease(k.DB, k.Schema, running, external.Event{Consumer: row.Consumer, ID: row.EventID, Deaths: row.Deaths})
	if row.Rounds > 0 {
		day.Inherit()
	}
	return day, func() {
		ctx, cancel := postgres.Settling(ctx)
		defer cancel()
		if err := day.Release(ctx); err != nil {
			k.Logger.Info("Cannot delete the time of an event's first round; a later round deletes it",
				watermill.LogFields{"consumer": row.Consumer, "event_id": row.EventID, "error": Describe(err)})
		}
	}
}

// tried returns how long the later rounds of an event with a day have been failing.
func (d *Delivery) tried() (external.Times, error) {
	var day *external.Lease
	if d.noTx != nil {
		day = d.noTx.day
	} else if d.ticket != nil {
		day = d.ticket.day.Load()
	}
	if day == nil {
		return external.Times{}, nil
	}
	ctx, cancel := postgres.Settling(d.ctx)
	defer cancel()
	return day.Times(ctx, "", 0, false)
}
