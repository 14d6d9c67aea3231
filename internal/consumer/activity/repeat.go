package activity

import (
	"strings"
	"time"

	"github.com/millrace-go/millrace/internal/process/logkeys"
)

// repeat is an event that fails in its place. It gets its turns, so no slow handler of another event explains why its partition stalls.
type repeat struct {
	Event

	first, last time.Time     // of its failures
	gap         time.Duration // between the last two
}

// lasts reports whether the failures keep their pace. Otherwise the event really waits, or has gone to another process.
func (r repeat) lasts(now time.Time) bool { return now.Sub(r.last) <= 2*r.gap+long }

// Nack notes that the attempt's handler has nacked the message. Unlike a failure of the database, that says nothing about other events.
func (s Span) Nack() {
	if c := s.consumer; c != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.spans[s.place].nacked = true
	}
}

// Nacked notes a message that a user's middleware has nacked before any attempt.
func (c *Consumer) Nacked(e Event) {
	if c != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.noteRepeat(e, time.Now())
	}
}

// noteRepeat notes a failure of the event. The caller holds mu.
func (c *Consumer) noteRepeat(e Event, now time.Time) {
	e.Event = logkeys.Event{ID: strings.Clone(e.ID), Topic: e.Topic} // the other keys may share their memory with the whole record
	r := repeat{Event: e, first: now, last: now}
	if before, ok := c.repeats[e.ID]; ok {
		r.first, r.gap = before.first, now.Sub(before.last)
	}
	c.repeats[e.ID] = r
}

// repeatingSince returns the first failure of the repeating events that own selects, or now. The caller holds mu.
func (c *Consumer) repeatingSince(now time.Time, own func(*Event) bool) time.Time {
	since := now
	for _, r := range c.repeats {
		if r.lasts(now) && r.first.Before(since) && own(&r.Event) {
			since = r.first
		}
	}
	return since
}
