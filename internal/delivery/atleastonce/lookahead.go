package atleastonce

// Each event needs a SELECT to find out that it is new. In a backlog, that SELECT also asks for the events that wait behind it. The
// result is the lookahead: the events that need no SELECT of their own. It can become wrong in three ways:
//   - This process handles a duplicate of such an event. So the end of each delivery removes its id, even while the SELECT is running.
//   - This process stores a failed event or gets one from the inbox, so a key may be blocked now. Or a correction closes its original's
//     row. The whole lookahead is then forgotten.
//   - An operator or another process changes the inbox. So the lookahead is valid only for lookaheadTime.
//
// So that a backlog does not wait for each SELECT, the next answer is fetched shortly before the current one is used up.

import (
	"bytes"
	"slices"
	"sync"
	"time"

	"github.com/millrace-go/millrace/internal/transport"
)

const (
	// lookaheadTime is how long an answer is valid after its SELECT.
	lookaheadTime = 20 * time.Millisecond
	// fewestAsked is for how many waiting events a SELECT asks at least.
	fewestAsked = 4
)

// lookahead has the latest answer for each partition. The zero value is ready, and it is safe for concurrent use.
type lookahead struct {
	mu      sync.Mutex
	answers map[int32]*answer
	coming  map[int32]*answer // those whose SELECT is running
}

// answer has the waiting events of a partition that had no row and no blocked key at one SELECT.
type answer struct {
	partition int32
	events    map[string]transport.Waiting // by event id
	until     time.Time                    // the end of its validity; zero until the SELECT has returned
	used      int                          // how many events it has served
}

// use reports whether the lookahead shows that the event is new. If not, askFor says for how many waiting events the next SELECT
// should ask: twice as many as the last answer has served, plus 4. So with a fast handler the number grows as 4, 12, 28, 60, and then
// stays at maxAside (99). With a slow handler, each answer expires unused, and the number stays at 4.
func (l *lookahead) use(partition int32, own transport.Waiting) (known bool, askFor int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	latest := l.answers[partition]
	if latest == nil {
		return false, fewestAsked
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
	return false, latest.askFor()
}

func (a *answer) askFor() int { return min(2*a.used+fewestAsked, maxAside) }

// runsOut returns for how many waiting events to ask now, because the partition's answer is in the last third of its time or of its
// events. Otherwise it returns 0, also if the answer is used up already: the next event then asks by itself.
func (l *lookahead) runsOut(partition int32) (askFor int) {
	l.mu.Lock()
	defer l.mu.Unlock()
	latest := l.answers[partition]
	if latest == nil || latest.used == 0 || len(latest.events) == 0 || l.coming[partition] != nil {
		return 0
	}
	if left := time.Until(latest.until); left > 0 && (left < lookaheadTime/3 || len(latest.events) < latest.used/2) {
		return latest.askFor()
	}
	return 0
}

// begin installs the partition's next answer, which is not valid yet. It must exist before its SELECT begins, so that a delivery that
// ends during the SELECT can remove its id from it. Call confirm after the SELECT, also if that has failed.
func (l *lookahead) begin(partition int32, behind []transport.Waiting) *answer {
	next := &answer{partition: partition, events: make(map[string]transport.Waiting, len(behind))}
	for _, w := range behind {
		next.events[w.ID] = w
	}
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.answers == nil {
		l.answers, l.coming = map[int32]*answer{}, map[int32]*answer{}
	}
	l.coming[partition] = next
	return next
}

// confirm makes an answer valid after its SELECT. It keeps only the new events, whose indexes in asked are newIndexes.
func (l *lookahead) confirm(next *answer, asked []transport.Waiting, newIndexes []int64) {
	l.mu.Lock()
	defer l.mu.Unlock()
	if l.coming[next.partition] != next { // a later SELECT has replaced it, so it has missed the latest changes
		return
	}
	delete(l.coming, next.partition)
	l.answers[next.partition] = next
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
	l.each(func(a *answer) { delete(a.events, id) })
}

// forget forgets all events.
func (l *lookahead) forget() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.each(func(a *answer) { clear(a.events) })
}

// each calls change for the valid answers and for the coming ones. The caller holds the mutex.
func (l *lookahead) each(change func(*answer)) {
	for _, a := range l.answers {
		change(a)
	}
	for _, a := range l.coming {
		change(a)
	}
}
