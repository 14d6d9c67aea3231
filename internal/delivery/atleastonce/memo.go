package atleastonce

// An event gets its inbox row only after its handler has run. Until then, only this process knows of the event, through
// a memo. The memo serves three purposes:
//   - A duplicate that arrives while the handler runs waits for it, instead of running at the same time.
//   - If the handler has succeeded but the row could not be written, the next delivery writes only the row.
//   - After a nack, the next delivery continues with the same message and the same spare id.

import (
	"maps"
	"strings"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
)

const (
	// memoTime is how long a memo is kept that no delivery uses. The event has probably gone to another process by then.
	memoTime = time.Hour
	// refillTime is for an event that a refill has copied into the inbox while its handler was running. The inbox then delivers the
	// event once more. If that happens within this time, the handler does not run again.
	refillTime = 5 * time.Minute
)

// memos has the memos of one subscription. The zero value is ready, and it is safe for concurrent use.
type memos struct {
	mu  sync.Mutex
	all map[sameEvent]*memo
}

// memo is what the process knows about an event that is being delivered, or that a delivery has left unfinished. One delivery at a time
// takes the memo. The mutex of memos guards the first group of fields, and only that delivery uses the second.
type memo struct {
	key       sameEvent
	taken     chan struct{} // is closed when the delivery puts the memo back; nil between two deliveries
	putBackAt time.Time     // when the latest delivery has put it back

	spareID  string           // the id of the event's row, if another event has taken its own id
	nacked   *message.Message // the message that the router has nacked, with the changes of its middleware; otherwise nil
	handled  bool             // the router has acked the event, so only its row is missing
	poisoned bool             // middleware, such as a PoisonQueue, has given that ack after the handler's failure
	run      run              // only stuckRuns looks inside; it lies here because it must last as long as the memo
}

// hasProgress reports whether the event's next delivery would need the memo.
func (m *memo) hasProgress() bool { return m.handled || m.nacked != nil }

// doubtSuccess is called when the inbox delivers the event. An earlier success of the handler then counts only if it is recent, and no
// operator has asked to handle the event again.
func (m *memo) doubtSuccess(again bool) {
	m.handled = m.handled && !again && time.Since(m.putBackAt) < refillTime
}

// take returns the event's memo. If another delivery has it, take returns a channel that is closed when that delivery ends.
func (m *memos) take(key sameEvent) (_ *memo, putBack <-chan struct{}) {
	m.mu.Lock()
	defer m.mu.Unlock()
	found := m.all[key]
	switch {
	case found == nil:
		if m.all == nil {
			m.all = map[sameEvent]*memo{}
		}
		found = &memo{key: key}
		m.all[key] = found
	case found.taken != nil:
		return nil, found.taken
	}
	found.taken = make(chan struct{})
	return found, nil
}

// putBack undoes take. Without keep, the memo is forgotten.
func (m *memos) putBack(own *memo, keep bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	close(own.taken)
	delete(m.all, own.key)
	if !keep {
		return
	}
	// Only kept memos can pile up, so remove the old ones whenever another is kept.
	isAbandoned := func(_ sameEvent, other *memo) bool {
		return other.taken == nil && time.Since(other.putBackAt) > memoTime
	}
	maps.DeleteFunc(m.all, isAbandoned)
	own.key.id = strings.Clone(own.key.id) // the id may be part of the record's buffer, and would keep all of that in memory
	own.taken = nil
	own.putBackAt = time.Now()
	m.all[own.key] = own
}
