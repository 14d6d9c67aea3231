package inbox

// This file runs a batch that the scheduler has picked. The first try usually has no savepoints,
// because they cost a round trip for each event. If an effect fails there, the transaction is spoilt: all effects are rolled back,
// and a second try repeats them with a savepoint each. A member that has no result even then falls back to Store.Once.

import (
	"errors"
	"slices"
	"sync"
	"sync/atomic"
)

// cautiousBatches is how many transactions use savepoints after a transaction without them has failed. If one event in a thousand
// fails, about one batch in twenty contains a failure. So a Batch whose events fail more often than that mostly keeps its
// savepoints.
const cautiousBatches = 20

// runner runs the batches of one Batch. It remembers what failed effects mean for later transactions.
type runner struct {
	store  *Store
	limits Limits

	// unshared is set once an effect has ended a shared transaction. From then on, each event gets its own transaction.
	unshared atomic.Bool

	mu             sync.Mutex
	savepointsLeft int // counts down the transactions that use savepoints after a failure
}

// run handles members in a shared transaction, and in a second one if the first is spoilt.
func (r *runner) run(members []*member) batchResult {
	result := r.runShared(members, r.cautious())
	if result.spoilt {
		r.beCautious()
		decided := func(m *member) bool { return m.err != nil || m.fallbackReason != nil } // it has failed, or must run alone
		rest := slices.DeleteFunc(slices.Clone(members), decided)
		const withSavepoints = true
		again := r.runShared(rest, withSavepoints)
		result.lostRace = result.lostRace || again.lostRace
	}
	return result
}

// batchResult is what a Batch learns from one shared transaction.
type batchResult struct {
	spoilt   bool // a failed effect has rolled all effects back, so the members with neither err nor fallbackReason must run again
	lostRace bool // the transaction has lost a race for a lock
	quick    bool // the effects took less than quickEffect on average
}

// runShared handles members in one transaction. A member that it leaves without outcome and error falls back to Store.Once. That is
// also how a lone member is handled, because it has nothing to gain from a shared transaction.
func (r *runner) runShared(members []*member, savepoints bool) batchResult {
	if len(members) <= 1 || r.unshared.Load() {
		return batchResult{}
	}
	t := newSharedTx(r.store, r.limits, savepoints)
	txErr := t.run(members)
	if t.endedByEffect() { // a handler that commits or rolls back by itself endangers every event that shares its transaction
		r.unshared.Store(true)
	}
	if errors.Is(txErr, errSpoilt) {
		return batchResult{spoilt: true, lostRace: t.lostRace(txErr)}
	}
	for _, m := range members {
		if m.fallbackReason == nil {
			m.fallbackReason = txErr
		}
	}
	return batchResult{lostRace: t.lostRace(txErr), quick: t.series.quick}
}

// cautious counts one more transaction, and reports whether it must use savepoints.
func (r *runner) cautious() bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.savepointsLeft = max(0, r.savepointsLeft-1)
	return r.savepointsLeft > 0
}

// beCautious makes the next transactions use savepoints.
func (r *runner) beCautious() {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.savepointsLeft = cautiousBatches
}
