package external

import (
	"sync"
	"time"
)

const (
	// sweepGap is the time between two searches of a process for rows of inbox_call that nothing needs, and sweepRows the most that
	// one search deletes. A search with every release would read the rows of all events that have waited for days.
	sweepGap  = time.Minute
	sweepRows = 1000
)

// Running knows the leases of one consumer in one process. A lease in the database can run out while its call continues, but this
// process then still starts no second call. The zero value is ready for concurrent use.
type Running struct {
	mu      sync.Mutex
	leases  map[string]*Lease // by event id
	sweptAt time.Time
}

// enter reports whether l is the only lease of its event in this process. If so, call leave later.
func (r *Running) enter(l *Lease) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.leases == nil {
		r.leases = map[string]*Lease{}
	}
	if r.leases[l.event.ID] == nil {
		r.leases[l.event.ID] = l
	}
	return r.leases[l.event.ID] == l
}

func (r *Running) leave(l *Lease) {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.leases[l.event.ID] == l {
		delete(r.leases, l.event.ID)
	}
}

func (r *Running) has(eventID string) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return r.leases[eventID] != nil
}

// sweep returns how many old rows the next release should delete.
func (r *Running) sweep() int {
	r.mu.Lock()
	defer r.mu.Unlock()
	if time.Since(r.sweptAt) < sweepGap {
		return 0
	}
	r.sweptAt = time.Now()
	return sweepRows
}
