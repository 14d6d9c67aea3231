package atleastonce

// Each event needs a SELECT to find out that it is new. In a backlog, that SELECT also asks for the events that wait behind it. The
// result is the lookahead: the events that need no SELECT of their own. It can become wrong in three ways:
//   - This process handles a duplicate of such an event. So the end of each delivery removes its id, even while the SELECT is running.
//   - This process stores a failed event or gets one from the inbox, so a key may be blocked now. Or a correction closes its original's
//     row. The whole lookahead is then forgotten.
//   - An operator or another process changes the inbox. So the lookahead is valid only for lookaheadTime.

import (
	"bytes"
	"slices"
	"sync"
	"time"

	"github.com/millrace-go/millrace/internal/transport"
)

// lookaheadTime is how long an answer is valid after its SELECT.
const lookaheadTime = 20 * time.Millisecond

// lookahead has the latest answer for each partition. The zero value is ready, and it is safe for concurrent use.
type lookahead struct {
	mu      sync.Mutex
	answers map[int32]*answer
}

// answer has the waiting events of a partition that had no row and no blocked key at one SELECT.
type answer struct {
	events map[string]transport.Waiting // by event id
	until  time.Time                    // the end of its validity; zero until the SELECT has returned
	used   int                          // how many events it has served
}

// use reports whether the lookahead shows that the event is new. If not, askFor says for how many waiting events the next SELECT
// should ask: twice as many as the last answer has served, plus 4. So with a fast handler the number grows as 4, 12, 28, 60, and then
// stays at maxAside (99). With a slow handler, each answer expires unused, and the number stays at 4.
func (l *lookahead) use(partition int32, own transport.Waiting) (known bool, askFor int) {
	const fewest = 4
	l.mu.Lock()
	defer l.mu.Unlock()
	latest := l.answers[partition]
	if latest == nil {
		return false, fewest
	}
	asked, found := latest.events[own.ID]
	delete(latest.events, own.ID)
	// The SELECT may have asked for another record with this id. Its answer holds only for the same key and UUID. No key is not an empty key.
	sameKey := bytes.Equal(asked.Key, own.Key) && (asked.Key == nil) == (own.Key == nil)
	sameUUID := own.UUID == "" || own.UUID == asked.UUID
	if found && sameKey && sameUUID && time.Now().Before(latest.until) {
		latest.used++
		return true, 0
	}
	return false, min(2*latest.used+fewest, maxAside)
}

// begin installs the partition's next answer, which is not valid yet. It must exist before its SELECT begins, so that a delivery that
// ends during the SELECT can remove its id from it.
func (l *lookahead) begin(partition int32, behind []transport.Waiting) *answer {
	next := &answer{events: make(map[string]transport.Waiting, len(behind))}
	for _, w := range behind {
		next.events[w.ID] = w
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.answers == nil {
		l.answers = map[int32]*answer{}
	}
	l.answers[partition] = next
	return next
}

// confirm makes an answer valid after its SELECT. It keeps only the new events, whose indexes in asked are newIndexes.
func (l *lookahead) confirm(next *answer, asked []transport.Waiting, newIndexes []int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for i, w := range asked {
		if !slices.Contains(newIndexes, int64(i)) {
			delete(next.events, w.ID)
		}
	}
	next.until = time.Now().Add(lookaheadTime)
}

// remove forgets one event, in all partitions.
func (l *lookahead) remove(id string) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, a := range l.answers {
		delete(a.events, id)
	}
}

// forget forgets all events.
func (l *lookahead) forget() {
	l.mu.Lock()
	defer l.mu.Unlock()
	for _, a := range l.answers {
		clear(a.events)
	}
}
