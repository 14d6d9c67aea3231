package inbox

// A subscription has Parallelism workers of its own, four by default. After an outage, that is too few for thousands of parked
// events. So the subscription borrows the workers that the topic's new events do not need at the moment. No goroutine changes hands:
// to borrow a worker is to get the permission to start one more, and transport.Workers counts those permissions.

import (
	"math"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/transport"
)

// unlimitedBorrow is how many workers a consumer with Batch may always borrow on a pool without a limit. The number is three
// quarters of 16 workers, which is what a consumer without Batch can borrow by default. So Batch does not slow the parked events
// down.
const unlimitedBorrow = 12

// workers counts the workers of one subscription.
type workers struct {
	*setup
	lender   *transport.Workers // lends the topic's idle workers; may be nil
	borrowed int                // how many of those the subscription has
	busy     int                // the workers that have an event
}

// free returns how many more workers may start now.
func (s *workers) free() int {
	if s.permit.State().Applies {
		// The topic's permit lets only one event run at a time. Further ones would wait for it inside the user's router, and use up the
		// time of its Timeout middleware.
		return 1 - s.busy
	}
	return s.config.Parallelism + s.borrowed - s.busy
}

// start counts a worker that has got an event.
func (s *workers) start() { s.busy++ }

// end frees a worker after its last event.
func (s *workers) end() {
	s.busy--
	s.giveBack()
}

// borrow borrows the topic's idle workers, as far as the pool has connections for them. Call giveBack afterwards.
func (s *workers) borrow() {
	most := math.MaxInt // how many more workers may be borrowed
	connections := postgres.PoolLimit(s.store.db)
	switch {
	case s.permit.State().Applies: // only one event runs at a time
		return
	case s.lender == nil || s.lender.Waits:
		// There is nothing to borrow, or the workers mostly wait for a call or for the rate limit. They hold no connection during that
		// wait, so the size of the pool does not limit how many are borrowed.
	case connections > 0: // the pool has a limit
		// Parked events count as retries, which may use only a share of the pool. More workers than that would only wait. A pool of 30
		// has 28 connections for handlers, and 21 of them for retries. With 4 workers of its own, the subscription borrows up to 17.
		retrySlots := transport.Share(postgres.HandlerConnections(connections))
		most = retrySlots - s.config.Parallelism - s.borrowed
	case s.lender.Batch > 1: // the pool has no limit, and the consumer has Batch
		// The topic has many workers, because they share connections. But each parked event needs its own, and this pool would open
		// them all. So borrow one worker for each batch that the workers could fill.
		batches := s.lender.Lendable() / s.lender.Batch
		most = max(batches, unlimitedBorrow) - s.borrowed
	}
	s.borrowed += s.lender.Borrow(most)
}

// giveBack returns the borrowed workers that have no event.
func (s *workers) giveBack() {
	needed := max(s.busy-s.config.Parallelism, 0)
	s.lender.Return(s.borrowed - needed)
	s.borrowed = needed
}
