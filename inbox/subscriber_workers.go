package inbox

import (
	"math"
	"slices"
	"sync"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/transport"
)

// unlimitedBorrow is how many workers a consumer with Batch may always borrow on a pool without a limit: as many as a consumer
// without Batch does by default.
const unlimitedBorrow = 12

// borrowWorkers borrows the topic's idle workers, as far as the pool has connections for them. Call returnWorkers afterwards.
func (s *parkedSubscription) borrowWorkers() {
	most, connections := math.MaxInt, postgres.PoolLimit(s.store.db)
	switch {
	case s.permit.State().Applies:
		return
	case s.workers == nil || s.workers.Waits:
	case connections > 0:
		most = transport.Share(postgres.HandlerConnections(connections)) - s.config.Parallelism - s.borrowed
	case s.workers.Batch > 1: // its many workers were meant to share a few connections
		most = max(s.workers.Lendable()/s.workers.Batch, unlimitedBorrow) - s.borrowed
	}
	s.borrowed += s.workers.Borrow(most)
}

// returnWorkers returns the borrowed workers that have no event.
func (s *parkedSubscription) returnWorkers() {
	needed := max(s.inHand-s.config.Parallelism, 0)
	s.workers.Return(s.borrowed - needed)
	s.borrowed = needed
}

// working lists the parked events that a subscription's workers and slices have. A claim leaves them out, because a handler that
// ignores its time limit outlasts its claim, and would take one worker after another. It is safe for concurrent use.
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

// list never returns nil, which would be null in SQL.
func (w *working) list() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return append([]string{}, w.ids...)
}
