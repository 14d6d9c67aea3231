package inbox

// A subscription has Parallelism workers of its own, four by default. After an outage, that is too few for thousands of parked
// events. So the subscription borrows the workers that the topic's new events do not need at the moment. No goroutine changes hands:
// to borrow a worker is to get the permission to start one more, and transport.Workers counts those permissions.

import (
	"math"
	"slices"
	"sync"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/transport"
)

// unlimitedBorrow is how many workers a consumer with Batch may always borrow on a pool without a limit. The number is three
// quarters of 16 workers, which is what a consumer without Batch can borrow by default. So Batch does not slow the parked events
// down.
const unlimitedBorrow = 12

// borrowWorkers borrows the topic's idle workers, as far as the pool has connections for them. Call returnWorkers afterwards.
func (s *parkedSubscription) borrowWorkers() {
	most := math.MaxInt // how many more workers may be borrowed
	connections := postgres.PoolLimit(s.store.db)
	switch {
	case s.permit.State().Applies: // only one event runs at a time
		return
	case s.workers == nil || s.workers.Waits:
		// There is nothing to borrow, or the workers mostly wait for a call or for the rate limit. They hold no connection during that
		// wait, so the size of the pool does not limit how many are borrowed.
	case connections > 0: // the pool has a limit
		// Parked events count as retries, which may use only a share of the pool. More workers than that would only wait. A pool of 30
		// has 28 connections for handlers, and 21 of them for retries. With 4 workers of its own, the subscription borrows up to 17.
		retrySlots := transport.Share(postgres.HandlerConnections(connections))
		most = retrySlots - s.config.Parallelism - s.borrowed
	case s.workers.Batch > 1: // the pool has no limit, and the consumer has Batch
		// The topic has many workers, because they share connections. But each parked event needs its own, and this pool would open
		// them all. So borrow one worker for each batch that the workers could fill.
		batches := s.workers.Lendable() / s.workers.Batch
		most = max(batches, unlimitedBorrow) - s.borrowed
	}
	s.borrowed += s.workers.Borrow(most)
}

// returnWorkers returns the borrowed workers that have no event.
func (s *parkedSubscription) returnWorkers() {
	needed := max(s.activeTurns-s.config.Parallelism, 0)
	s.workers.Return(s.borrowed - needed)
	s.borrowed = needed
}

// working lists the parked events that a subscription's workers and slices have, so that its claims can leave them out. A handler
// that ignores its time limit can outlast its claim. Its event would then be claimed again and again, and occupy one worker after
// another. working is safe for concurrent use.
type working struct {
	mu  sync.Mutex
	ids []string
}

func (w *working) add(id string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ids = append(w.ids, id)
}

func (w *working) remove(id string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	i := slices.Index(w.ids, id)
	w.ids = slices.Delete(w.ids, i, i+1)
}

// list returns a copy of the ids. It never returns nil, which would be null in SQL.
func (w *working) list() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return append([]string{}, w.ids...)
}
