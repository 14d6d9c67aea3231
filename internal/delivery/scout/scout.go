// Package scout chooses the parked events whose pauses stay short. Such an event is a scout: it finds out for all events with the same
// error whether their fault has ended. Each success then wakes further events, which makes a wave. The package does no I/O.
package scout

import (
	"slices"
	"sync"
	"time"
)

// maxScouts limits the scouts of a Set, because each event may have an error text of its own.
const maxScouts = 8

// Set has the scouts of one handler in one process, one for each error. The zero value is ready, and safe for concurrent use.
//
// A scout keeps its place only for one pause, because any process may get its next round. So the processes need not agree:
// Apply refuses an event only while another scout's round is still to come.
type Set struct {
	mu     sync.Mutex
	scouts []scout
}

type scout struct {
	fingerprint, eventID string
	due                  time.Time
}

// Apply makes an event that has just failed a scout for its next pause, if it can get a place. It reports whether the event got one.
func (s *Set) Apply(fingerprint, eventID string, now time.Time, pause time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.scouts = slices.DeleteFunc(s.scouts, func(old scout) bool { return old.eventID == eventID || !old.due.After(now) })
	applicant := scout{fingerprint, eventID, now.Add(pause)}
	rival := s.rival(fingerprint)
	switch {
	case rival == nil:
		s.scouts = append(s.scouts, applicant)
	case rival.due.Sub(now) > 2*pause: // an event that has been failing for long must not hide the end of a later fault
		*rival = applicant
	default:
		return false
	}
	return true
}

// rival returns the scout whose place an event with this error needs, or nil if a place is free.
func (s *Set) rival(fingerprint string) *scout {
	var last *scout
	for i := range s.scouts {
		other := &s.scouts[i]
		if other.fingerprint == fingerprint {
			return other
		}
		if last == nil || other.due.After(last.due) {
			last = other
		}
	}
	if len(s.scouts) < maxScouts {
		return nil
	}
	return last
}
