package inbox

// This file runs the batch that startBatches has picked, and learns from its result. The first try usually has no savepoints,
// because they cost a round trip for each event. If an effect fails there, the transaction is spoilt: all effects are rolled back,
// and a second try repeats them with a savepoint each. A member that has no result even then falls back to Store.Once.

import (
	"errors"
	"slices"
)

const (
	// cautiousBatches is how many transactions use savepoints after a transaction without them has failed. If one event in a thousand
	// fails, about one batch in twenty contains a failure. So a Batch whose events fail more often than that mostly keeps its
	// savepoints.
	cautiousBatches = 20
	// maxQuickLead limits Batch.quickLead, so effects stop counting as quick after at most this many slow batches in a row. One slow
	// batch proves little, because a busy processor also delays quick effects.
	maxQuickLead = 16
)

// runBatch handles the picked members in a shared transaction, adapts the Batch to the result, and finishes the members. width is
// the Batch's width when they were picked.
func (b *Batch) runBatch(members []*member, width int) {
	savepoints := b.cautious()
	result := b.runShared(members, savepoints)
	if result.spoilt {
		b.beCautious()
		decided := func(m *member) bool { return m.err != nil || m.fallbackReason != nil } // it has failed, or must run alone
		rest := slices.DeleteFunc(slices.Clone(members), decided)
		const withSavepoints = true
		again := b.runShared(rest, withSavepoints)
		result.lostRace = result.lostRace || again.lostRace
	}
	b.mu.Lock()
	b.notePace(result.quick)
	b.running--               // the open shared transactions
	b.sharing -= len(members) // their members
	inTime := 0               // the members that the transaction has not left out for lack of time
	for _, m := range members {
		if !errors.Is(m.fallbackReason, errNoTime) {
			inTime++
		}
		m.fallsBack = !m.hasResult()
		if m.fallsBack {
			b.single++ // the events in a transaction of their own
		}
	}
	if result.lostRace {
		b.giveWay(len(members), width) // fewer or smaller transactions hold fewer locks
	} else if len(members) > 1 {
		b.resize(len(members), inTime) // shrinks if time was short, and grows after enough batches without a lost race
	}
	b.startBatches()
	b.mu.Unlock()
	for _, m := range members {
		close(m.finished)
	}
}

// notePace raises quickLead after a batch of quick effects, and lowers it after any other. quickLead is thus the lead of quick
// batches over slow ones. While it is above 0, events wait a little for full batches (mustFill). Call notePace while
// b.sharing still includes the batch.
//
// That wait only pays under a backlog. So no batch counts as quick while there are too few events to fill one, or while each event
// can have its own transaction.
func (b *Batch) notePace(quick bool) {
	events := len(b.waiting) + b.sharing + b.single
	backlog := events > max(b.size, b.width())
	if quick && backlog {
		b.quickLead = min(b.quickLead+1, maxQuickLead)
	} else {
		b.quickLead = max(b.quickLead-1, 0)
	}
}

// batchResult is what a Batch learns from one shared transaction.
type batchResult struct {
	spoilt   bool // a failed effect has rolled all effects back, so the members with neither err nor fallbackReason must run again
	lostRace bool // the transaction has lost a race for a lock
	quick    bool // the effects took less than quickEffect on average
}

// runShared handles members in one transaction. A member that it leaves without outcome and error falls back to Store.Once. That is
// also how a lone member is handled, because it has nothing to gain from a shared transaction.
func (b *Batch) runShared(members []*member, savepoints bool) batchResult {
	if len(members) <= 1 || b.unshared.Load() {
		return batchResult{}
	}
	t := &sharedTx{effectTx: effectTx{store: b.store, limits: b.config.Limits}, savepoints: savepoints}
	txErr := t.run(members)
	if t.endedByEffect { // a handler that commits or rolls back by itself endangers every event that shares its transaction
		b.unshared.Store(true)
	}
	if errors.Is(txErr, errSpoilt) {
		return batchResult{spoilt: true, lostRace: t.lostRace}
	}
	for _, m := range members {
		if m.fallbackReason == nil {
			m.fallbackReason = txErr
		}
	}
	return batchResult{lostRace: t.lostRace, quick: t.effectsWereQuick}
}

// cautious counts one more transaction, and reports whether it must use savepoints.
func (b *Batch) cautious() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.savepointsLeft = max(0, b.savepointsLeft-1)
	return b.savepointsLeft > 0
}

// beCautious makes the next transactions use savepoints.
func (b *Batch) beCautious() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.savepointsLeft = cautiousBatches
}
