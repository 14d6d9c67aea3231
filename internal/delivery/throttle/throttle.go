// Package throttle decides when a consumer may run a handler or make a call.
//
// A delivery waits first for its route's [Breaker], and then for a token of its consumer's [Rate]. It waits outside its attempt,
// and holds no connection meanwhile.
package throttle

import (
	"context"
	"time"
)

// Throttle is what one delivery has to pass. Either field may be nil.
type Throttle struct {
	Breaker *Breaker
	Rate    *Rate
}

// Wait blocks until the delivery may run, or until ctx ends. untried means that the event has not failed yet. Give the reservation to Spend
// or to Return.
func (t Throttle) Wait(ctx context.Context, untried bool, r *Reservation) (err error) {
	t.Return(r)
	if r.trial, err = t.Breaker.wait(ctx, untried); err != nil {
		return err
	}
	if err := t.Rate.wait(ctx); err != nil {
		return err
	}
	r.issued = time.Now()
	return nil
}

// Reservation is a delivery's permission for one run. The zero value permits none.
type Reservation struct {
	issued time.Time
	trial  bool // an open breaker has chosen it
	lapsed int  // how often the delivery was too late for its reservation
}

// shelfLife is how long a reservation is valid. Without that limit, the reservations from a pause or an outage would all be used at its end.
// The time doubles with each lapse, so that a slow database cannot starve a delivery.
const shelfLife = time.Second

// Admits reports whether the delivery may run now.
func (t Throttle) Admits(r *Reservation) bool {
	if open := t.Breaker.isOpen(); t.Rate == nil && !open {
		return true
	} else if r.issued.IsZero() || open && !r.trial {
		return false
	}
	if time.Since(r.issued) > shelfLife<<r.lapsed {
		r.issued = time.Time{}
		r.lapsed++
	}
	return !r.issued.IsZero()
}

// Spend uses up the reservation.
func (r *Reservation) Spend() { r.issued = time.Time{} }

// Return gives the token of an unspent reservation to the next delivery.
func (t Throttle) Return(r *Reservation) {
	if !r.issued.IsZero() {
		t.Rate.refund()
		r.Spend()
	}
}
