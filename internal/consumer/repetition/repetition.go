// Package repetition remembers, across deliveries, since when an event has been failing.
//
// The memory belongs to the process, because one event passes several middlewares, and the router handler of its replays. It is
// bounded. An event that is forgotten, or that moves to another process, only starts its time again.
package repetition

import (
	"database/sql"
	"strings"
	"sync"
	"time"
)

const (
	// maxEvents is the size of each of the two generations.
	maxEvents = 10_000
	// maxGap is the longest time between two failures that belong together. It is above the default of Park.MaxDelay.
	maxGap = 10 * time.Minute
	// maxLines is how many events Failed reports within one patience, because an outage makes all events fail.
	maxLines = 20
)

// Event names an event at a consumer. DB may be nil.
type Event struct {
	DB           *sql.DB
	Consumer, ID string
}

type history struct {
	first, last time.Time
	doubted     time.Time     // the first failure since the last outage that Lasting has seen
	reported    time.Duration // how long the event had been failing at its last report
	late        int           // the deliveries that Late has counted
}

// The histories are global, because DeadLetter, Dedup and the handler of replays see the same event, but do not know each other.
var (
	mu            sync.Mutex
	patience      = 30 * time.Second
	recent, older map[Event]*history
	window        time.Time
	lines         int
)

// SetPatience replaces the 30 s for a test, and returns a function that restores them.
func SetPatience(d time.Duration) (restore func()) {
	mu.Lock()
	defer mu.Unlock()
	before := patience
	patience, window = d, time.Time{}
	return func() { SetPatience(before) }
}

// Failed notes a failure. It returns how long the event has been failing if that is worth a log line, and otherwise 0. A line is due
// after 30 s, and whenever the time has doubled.
func Failed(e Event) time.Duration {
	mu.Lock()
	defer mu.Unlock()
	h := touch(e)
	if h.last.Sub(window) > patience {
		window, lines = h.last, 0
	}
	failing := h.last.Sub(h.first)
	if failing < max(patience, 2*h.reported) || lines == maxLines {
		return 0
	}
	lines++
	h.reported = failing
	return failing
}

// Lasting notes a failure that the event may have caused itself, and reports whether such failures have lasted for 30 s.
// The caller then parks the event, and that write also proves that the database answers.
func Lasting(e Event) bool {
	mu.Lock()
	defer mu.Unlock()
	h := touch(e)
	if h.doubted.IsZero() {
		h.doubted = h.last
	}
	return h.last.Sub(h.doubted) >= patience
}

// Late notes a delivery whose handler has succeeded too late, and returns the number of such deliveries.
func Late(e Event) int {
	mu.Lock()
	defer mu.Unlock()
	h := touch(e)
	h.late++
	return h.late
}

// Excuse notes an outage, after which the time of Lasting starts again.
func Excuse(e Event) {
	mu.Lock()
	defer mu.Unlock()
	touch(e).doubted = time.Time{}
}

// Forget ends the history of an event that has been stored.
func Forget(e Event) {
	mu.Lock()
	defer mu.Unlock()
	delete(recent, e)
	delete(older, e)
}

// touch returns the event's history with last set to now. An event that keeps failing moves to each new generation, and the others
// are dropped with the old one.
func touch(e Event) *history {
	now := time.Now()
	h := recent[e]
	if h == nil {
		if h = older[e]; h == nil {
			h = &history{}
		}
		if recent == nil || len(recent) == maxEvents {
			recent, older = map[Event]*history{}, recent
		}
		e.ID = strings.Clone(e.ID) // it may share its memory with all headers of a message
		recent[e] = h
	}
	if now.Sub(h.last) > maxGap {
		*h = history{first: now}
	}
	h.last = now
	return h
}
