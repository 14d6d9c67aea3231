package delivery

import (
	"crypto/sha256"
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

const (
	// memoTime is how long the memory keeps an event that may have gone to another process.
	memoTime = time.Hour
	// refillTime is how long an event still counts as handled if a refill has added its row meanwhile. Within that time, the
	// delivery of that row does not call the handler.
	refillTime = 5 * time.Minute
)

// memory has what a NoTransaction knows and the inbox does not. Losing it costs repeats and statements, but no event.
type memory struct {
	mu         sync.Mutex
	memos      map[sameEvent]*memo
	partitions map[int32]*partitionMemory
}

// sameEvent is equal for an event and its certain copies.
type sameEvent struct {
	id      string
	payload [sha256.Size]byte
}

// memo is an event that is being delivered, or that a delivery has left unfinished. Only the delivery that has taken it may use it.
type memo struct {
	key   sameEvent
	taken chan struct{} // nil between two deliveries; the memory's mutex guards it and left
	left  time.Time
	runs  runs

	spareID string           // of its row, if another event has its own id
	nacked  *message.Message // as the router has left it
	handled bool             // the router has acknowledged it, so only its row is missing
}

// partitionMemory is the state of one partition.
type partitionMemory struct {
	answers        *answers
	handled, aside int // events since the start, and those that have stepped aside for their rows
}

// recall gives the delivery its event's memo. It first waits for a copy that is being delivered, and returns false if that wait is stopped.
func (t *NoTransaction) recall(d *Delivery) bool {
	n := d.noTx
	key := sameEvent{d.chooseIdentity(), sha256.Sum256(d.event.Payload)}
	for {
		var left <-chan struct{}
		if n.memo, left = t.memory.take(key); n.memo != nil {
			break
		}
		n.before.Await(d.ctx) // the copy may be waiting for its row; if it fails, the attempt finds that out
		select {
		case <-left:
			continue
		case <-d.ctx.Done():
		case <-event.Stopping(d.ctx):
		case <-n.stop:
		}
		return false
	}
	if d.event.Replayed {
		t.memory.forgetAnswers() // a replay or a refill has blocked keys
		n.memo.handled = n.memo.handled && !d.row.Again && time.Since(n.memo.left) < refillTime
	} else if n.memo.spareID != "" {
		d.useRowID(n.memo.spareID)
	}
	return true
}

// take returns the event's memo. If another delivery has it, take returns a channel that is closed when that delivery ends.
func (m *memory) take(key sameEvent) (_ *memo, left <-chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	found := m.memos[key]
	switch {
	case found == nil:
		if m.memos == nil {
			m.memos = map[sameEvent]*memo{}
		}
		found = &memo{key: key}
		m.memos[key] = found
	case found.taken != nil:
		return nil, found.taken
	}
	found.taken = make(chan struct{})
	return found, nil
}

// leave undoes recall. It keeps the memo only if the event's next delivery needs it.
func (m *memory) leave(d *Delivery) {
	own := d.noTx.memo
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, p := range m.partitions {
		delete(p.answers.keys, d.event.ID)
	}
	close(own.taken)
	delete(m.memos, own.key)
	needed := !d.noTx.recorded && (own.handled || own.nacked != nil)
	if !needed {
		return
	}
	maps.DeleteFunc(m.memos, func(_ sameEvent, other *memo) bool { return other.taken == nil && time.Since(other.left) > memoTime })
	own.key.id = strings.Clone(own.key.id) // the id may share its memory with the whole record
	own.taken, own.left, m.memos[own.key] = nil, time.Now(), own
}

// partition returns the state of the delivery's partition. The caller holds the mutex.
func (m *memory) partition(d *Delivery) *partitionMemory {
	number := d.event.Delivery.Partition
	if m.partitions[number] == nil {
		if m.partitions == nil {
			m.partitions = map[int32]*partitionMemory{}
		}
		m.partitions[number] = &partitionMemory{answers: &answers{}}
	}
	return m.partitions[number]
}
