package inbox

// This file decides when the waiting members of a Batch start a transaction. Under light load, an event should not wait at all.
// Under heavy load, the batches should be large. So an event starts at once while few transactions are open, and events gather only
// while many are.
//
// The size is the most events in one transaction, and the width is the most open transactions. The Batch adapts both to its handlers.
// b.running counts the open shared transactions, b.sharing their members, and b.single the events in a transaction of their own.
//
// The methods that do not lock b.mu expect their caller to hold it.

import (
	"cmp"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/transport"
)

const (
	// busyWait is how long an event waits for other events while hasRoom is false, unless BatchConfig.Wait is set.
	busyWait = 2 * time.Millisecond
	// fillWait is how long an event waits for a full batch while effects are quick. Afterwards a smaller batch may start (see
	// hasRoom), because the open transactions may have met slow effects.
	fillWait = 10 * time.Millisecond
)

// startSingle reports whether an event can run alone at once, because no other event waits and there is room for a transaction. If
// so, call endSingle after that transaction. widest is how many transactions the pool allows now. startSingle stores it, because
// the limit of a pool can change.
func (b *Batch) startSingle(widest int) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.widest = widest
	if len(b.waiting) > 0 || !b.hasRoom(1) {
		return false
	}
	b.single++
	return true
}

// endSingle notes that an event's own transaction has ended, which may make room for a batch.
func (b *Batch) endSingle() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.single--
	if b.size == 1 { // at this size no batches run, so single events must count, or the size would never grow again
		b.resize(1, 1) // as for a batch of one event, which was in time
	}
	b.startBatches()
}

// hasRoom reports whether a transaction of n events may start at once, without waiting for more events. Waiting is often useless:
// if the next event has the same key, the subscriber delivers it only after this one.
//
// The first three transactions always have room. A further one must be full, or have its even share of all events in progress. For
// example, if the width is 16, and 15 transactions have 450 events, the last one needs 30. Otherwise a backlog would split into
// many short transactions beside a few long ones.
func (b *Batch) hasRoom(n int) bool {
	if b.config.Wait != 0 {
		return false // the user has asked that events wait for a full batch
	}
	open := b.running + b.single
	if open < transport.MinBatchesAtOnce {
		return true
	}
	if open >= b.width() {
		return false
	}
	full := n >= b.size
	inProgress := b.sharing + b.single + n
	evenShare := n*b.width() >= inProgress
	return full || evenShare && !b.mustFill()
}

// mustFill reports whether an even share is too little, so that only a full batch has room. That is so while effects are quick,
// because a small batch then costs almost as much as a full one. It ends when the oldest member has waited for fillWait.
func (b *Batch) mustFill() bool {
	effectsAreQuick := b.quickLead > 0 // runBatch has lately seen more quick batches than slow ones
	waitedEnough := len(b.waiting) > 0 && time.Since(b.waiting[0].since) >= fillWait
	return effectsAreQuick && !waitedEnough
}

// mayStartAfterWait reports whether a batch for which hasRoom is false may still start, once it is full or has waited long enough.
// It counts only shared transactions, so that slow events in their own transactions do not stop all others.
func (b *Batch) mayStartAfterWait() bool {
	if b.config.Wait > 0 {
		return b.running < b.width() // hasRoom is always false with a Wait, so every batch starts in this way
	}
	return b.running < transport.MinBatchesAtOnce
}

func (b *Batch) join(m *member) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.waiting = append(b.waiting, m)
	b.startBatches()
}

// leave removes a waiting member. It returns false if a transaction has picked the member already.
func (b *Batch) leave(m *member) bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	i := slices.Index(b.waiting, m)
	if i < 0 {
		return false
	}
	b.waiting = slices.Delete(b.waiting, i, i+1)
	return true
}

func (b *Batch) onTimer() {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.startBatches()
}

// startBatches starts every batch that is ready. If the remaining members only need to wait a little longer, it sets a timer. If
// they need a transaction to end, that transaction calls startBatches again.
func (b *Batch) startBatches() {
	wait := cmp.Or(b.config.Wait, busyWait)
	for len(b.waiting) > 0 && b.ready(wait) {
		members := b.pick()
		b.running++
		b.sharing += len(members)
		go b.runBatch(members, b.width()) // the members' calls of Once wait for this goroutine
	}
	switch {
	case len(b.waiting) == 0:
	case b.mayStartAfterWait():
		b.startBatchesAfter(wait)
	case b.quickLead > 0: // effects are quick, so the members wait for a full batch, but only for fillWait
		b.startBatchesAfter(fillWait)
	}
}

// ready reports whether the waiting members may start a transaction now. wait is how long they wait for more members.
func (b *Batch) ready(wait time.Duration) bool {
	if b.hasRoom(len(b.waiting)) {
		return true
	}
	full := len(b.waiting) >= b.size
	return b.mayStartAfterWait() && (full || time.Since(b.waiting[0].since) >= wait)
}

// startBatchesAfter calls startBatches when the oldest member has waited for wait. It sets no second timer for the same moment.
func (b *Batch) startBatchesAfter(wait time.Duration) {
	at := b.waiting[0].since.Add(wait)
	if !at.Equal(b.timerAt) {
		b.timerAt = at
		time.AfterFunc(time.Until(at), b.onTimer)
	}
}

// pick removes up to b.size of the oldest members from b.waiting, and returns them. It leaves a member that has another consumer
// than the oldest, or the same id or key as an earlier member.
func (b *Batch) pick() (picked []*member) {
	type key struct{ topic, key string }
	ids, keys := make(map[string]bool, b.size), make(map[key]bool, b.size)
	consumer := b.waiting[0].event.Consumer
	b.waiting = slices.DeleteFunc(b.waiting, func(m *member) bool {
		if len(picked) == b.size {
			return false
		}
		e := &m.event
		k := key{e.Delivery.Topic, string(e.Delivery.Key)}
		keyed := e.Delivery.Key != nil
		keySeen := keyed && keys[k]
		fits := e.Consumer == consumer && !ids[e.ID] && !keySeen
		if fits {
			picked = append(picked, m)
		}
		ids[e.ID] = true
		keys[k] = keys[k] || keyed // also if the member is left, because later events of its key must not overtake it
		return fits
	})
	return picked
}
