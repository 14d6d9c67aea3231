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

// Wait blocks until the delivery may run, or until ctx ends. untried means that the event has not failed yet. Give the ticket to Spend
// or to Return.
func (h Throttle) Wait(ctx context.Context, untried bool, t *Ticket) (err error) {
	h.Return(t)
	if t.trial, err = h.Breaker.wait(ctx, untried); err != nil {
		return err
	}
	if err := h.Rate.wait(ctx); err != nil {
		return err
	}
	t.issued = time.Now()
	return nil
}

// Ticket is a delivery's permission for one run. The zero value permits none.
type Ticket struct {
	issued time.Time
	trial  bool // an open breaker has chosen it
	lapsed int  // how often the delivery was too late for its ticket
}

// shelfLife is how long a ticket is valid. Without that limit, the tickets from a pause or an outage would all be used at its end.
// The time doubles with each lapse, so that a slow database cannot starve a delivery.
const shelfLife = time.Second

// Admits reports whether the delivery may run now.
func (h Throttle) Admits(t *Ticket) bool {
	if open := h.Breaker.isOpen(); h.Rate == nil && !open {
		return true
	} else if t.issued.IsZero() || open && !t.trial {
		return false
	}
	if time.Since(t.issued) > shelfLife<<t.lapsed {
		t.issued = time.Time{}
		t.lapsed++
	}
	return !t.issued.IsZero()
}

// Spend uses up the ticket.
func (t *Ticket) Spend() { t.issued = time.Time{} }

// Return gives the token of an unspent ticket to the next delivery.
func (h Throttle) Return(t *Ticket) {
	if !t.issued.IsZero() {
		h.Rate.refund()
		t.Spend()
	}
}
