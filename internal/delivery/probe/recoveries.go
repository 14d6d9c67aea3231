package probe

import (
	"slices"
	"sync"
	"time"
)

// maxRecoveries limits the errors that Recoveries remembers, because each event may have an error text of its own.
const maxRecoveries = 64

// Recoveries remembers the errors after which an event has succeeded. The zero value is ready, and safe for concurrent use.
type Recoveries struct {
	mu     sync.Mutex
	latest []recovery // one for each error, oldest first
}

type recovery struct {
	fingerprint string
	at          time.Time
}

// Note notes the success of an event that had failed with an error.
func (r *Recoveries) Note(fingerprint string, now time.Time) {
	r.mu.Lock()
	defer r.mu.Unlock()
	r.latest = slices.DeleteFunc(r.latest, func(old recovery) bool { return old.fingerprint == fingerprint })
	if len(r.latest) == maxRecoveries {
		r.latest = slices.Delete(r.latest, 0, 1)
	}
	r.latest = append(r.latest, recovery{fingerprint, now})
}

// Since reports whether an event with that error has succeeded after the given time.
func (r *Recoveries) Since(fingerprint string, since time.Time) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	return slices.ContainsFunc(r.latest, func(each recovery) bool { return each.fingerprint == fingerprint && each.at.After(since) })
}
