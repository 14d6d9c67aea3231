// Package probe chooses the parked events whose pauses stay short. Such an event is a probe: it finds out for all events with the same
// error whether their fault has ended. Each success then wakes further events, which makes a wave. The package does no I/O.
package probe

import (
	"slices"
	"sync"
	"time"
)

// maxProbes limits the probes of a Set, because each event may have an error text of its own.
const maxProbes = 8

// Set has the probes of one handler in one process, one for each error. The zero value is ready, and safe for concurrent use.
//
// A probe keeps its place only for one pause, because any process may get its next round. So the processes need not agree:
// Apply refuses an event only while another probe's round is still to come.
type Set struct {
	mu     sync.Mutex
	probes []probe
}

type probe struct {
	fingerprint, eventID string
	due                  time.Time
}

// Apply makes an event that has just failed a probe for its next pause, if it can get a place. It reports whether the event got one.
func (s *Set) Apply(fingerprint, eventID string, now time.Time, pause time.Duration) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.probes = slices.DeleteFunc(s.probes, func(old probe) bool { return old.eventID == eventID || !old.due.After(now) })
	applicant := probe{fingerprint, eventID, now.Add(pause)}
	rival := s.rival(fingerprint)
	switch {
	case rival == nil:
		s.probes = append(s.probes, applicant)
	case rival.due.Sub(now) > 2*pause: // an event that has been failing for long must not hide the end of a later fault
		*rival = applicant
	default:
		return false
	}
	return true
}

// rival returns the probe whose place an event with this error needs, or nil if a place is free.
func (s *Set) rival(fingerprint string) *probe {
	var last *probe
	for i := range s.probes {
		other := &s.probes[i]
		if other.fingerprint == fingerprint {
			return other
		}
		if last == nil || other.due.After(last.due) {
			last = other
		}
	}
	if len(s.probes) < maxProbes {
		return nil
	}
	return last
}
