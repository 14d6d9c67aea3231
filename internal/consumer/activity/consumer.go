// Package activity knows what the consumers of a router are doing now. So log, Health and metrics can tell a slow handler, or a wait on
// purpose, from a standstill.
//
//	span := consumer.Run(event, timeLimit)
//	defer span.End()
package activity

import (
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/millrace-go/millrace/internal/process/logkeys"
)

const (
	// slow is the time from which a handler explains why other events wait.
	slow = time.Second
	// long is the time from which a handler or a call keeps its topic from moving to another process.
	long = 5 * time.Second
	// grace is the time that a handler has to return after its context has ended.
	grace = 2 * time.Second
	// memory is how long an event counts as hindered without another attempt.
	memory = 10 * time.Minute
)

// Event names the event of a Span. A slice goes by its first event.
type Event struct {
	logkeys.Event

	Partition int32
	Parked    bool // it comes from the inbox
}

// Consumer has the spans of one consumer. It is safe for concurrent use. A nil Consumer notes nothing.
type Consumer struct {
	mu       sync.Mutex
	spans    []span // their places are reused, so that an event costs no allocation
	free     []int
	busy     time.Time            // the end of the last span that explained a wait
	long     map[string]time.Time // by topic: the end of the last span that ran long
	parked   map[string]time.Time // by topic: the end of the last span of a parked event
	hindered map[string]time.Time // by id: when the event's attempt last failed without counting
	repeats  map[string]repeat    // by id
	troubled bool                 // the database has failed the latest attempt
	breakers []func() bool

	unrecorded int
}

type kind uint8

const (
	unused kind = iota
	handling
	calling
	waiting
)

type span struct {
	Event

	kind     kind
	began    time.Time
	entered  time.Time // when the user's code last began; zero until then
	left     bool      // that code has returned, and the attempt waits for its batch or its commit
	limit    time.Duration
	futile   bool // the database has failed the previous attempt of the event or the consumer, so this one shows no progress
	nacked   bool
	reported bool
}

// until returns how far the span has come within its time limit. That limit begins again with the user's code.
func (s *span) until(now time.Time) time.Time {
	if end := later(s.began, s.entered).Add(s.limit); s.kind != waiting && now.After(end) {
		return end
	}
	return now
}

func (s *span) running() bool { return !s.entered.IsZero() && !s.left }

func (s *span) overdue(now time.Time) bool { return s.running() && now.Sub(s.until(now)) >= grace }

func (s *span) counts() bool { return s.kind != unused && !s.futile }

// explains reports whether the span is a good reason for other events to wait. They may need its key, its turn or its connection.
func (s *span) explains(now time.Time) bool { return s.counts() && now.Sub(s.began) >= slow }

// runsLong leaves out parked events, because a move of their topic does not wait for them.
func (s *span) runsLong(now time.Time) bool {
	return !s.Parked && !s.entered.IsZero() && now.Sub(s.entered) >= long
}

// Span is an attempt, a call or a wait that has begun. Call End once.
type Span struct {
	consumer *Consumer
	place    int
}

// Run begins an attempt, which holds a connection.
func (c *Consumer) Run(e Event, limit time.Duration) Span {
	return c.begin(span{Event: e, kind: handling, limit: limit})
}

// Call begins a call of another system, which holds no connection.
func (c *Consumer) Call(e Event, limit time.Duration) Span {
	return c.begin(span{Event: e, kind: calling, entered: time.Now(), limit: limit})
}

// Wait begins a wait at the throttle, or for the call of another delivery. It has no time limit.
func (c *Consumer) Wait(e Event) Span { return c.begin(span{Event: e, kind: waiting}) }

func (c *Consumer) begin(s span) Span {
	if c == nil {
		return Span{}
	}
	s.began = time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	if s.kind == handling {
		s.futile = c.troubled || !c.hindered[s.ID].IsZero()
	}
	if len(c.free) == 0 {
		c.spans, c.free = append(c.spans, span{}), append(c.free, len(c.spans))
	}
	place := c.free[len(c.free)-1]
	c.spans[place], c.free = s, c.free[:len(c.free)-1]
	return Span{c, place}
}

// Enter notes that an attempt has its connection and its inbox row, so that its handler begins.
func (s Span) Enter() {
	if c := s.consumer; c != nil {
		now := time.Now()
		c.mu.Lock()
		defer c.mu.Unlock()
		c.spans[s.place].entered, c.spans[s.place].left = now, false
	}
}

// Leave notes that the handler has returned. A batch may call it again.
func (s Span) Leave() {
	if c := s.consumer; c != nil {
		c.mu.Lock()
		defer c.mu.Unlock()
		c.spans[s.place].left = true
	}
}

// End ends the span.
func (s Span) End() { s.EndAttempt(false) }

// EndAttempt is End with the attempt's result. hindered means that the database has failed it. Such attempts are repeated without a
// limit, so they must not hide a standstill.
func (s Span) EndAttempt(hindered bool) {
	c := s.consumer
	if c == nil {
		return
	}
	now := time.Now()
	c.mu.Lock()
	defer c.mu.Unlock()
	ended := &c.spans[s.place]
	if ended.futile = hindered || ended.nacked; ended.futile {
		c.troubled = !ended.nacked
		c.noteRepeat(ended.Event, now)
		c.hindered[strings.Clone(ended.ID)] = now // the id may share its memory with the whole record
	} else if ended.kind == handling {
		c.troubled = false
		delete(c.hindered, ended.ID)
		delete(c.repeats, ended.ID)
	}
	if ended.explains(now) {
		c.busy = now
	}
	if ended.runsLong(now) {
		c.long[ended.Topic] = now
	}
	if ended.Parked && ended.counts() {
		c.parked[ended.Topic] = now
	}
	*ended, c.free = span{}, append(c.free, s.place)
}

// ExcuseParked notes a reason outside the consumer for which parked events have waited until now, such as a pause.
func (c *Consumer) ExcuseParked(topic string) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.parked[topic] = time.Now()
}

// BusyUntil returns the last moment at which a partition's records had a good reason to wait: a slow handler within its time limit, or
// the throttle. Only the time after it is a standstill.
func (c *Consumer) BusyUntil(topic string, partition int32) time.Time {
	if c == nil {
		return time.Time{}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.busyUntil(time.Now(), func(e *Event) bool { return !e.Parked && e.Topic == topic && e.Partition == partition })
}

// LongUntil returns the last moment at which a handler or a call for one of a topic's records had run for five seconds or more. Waits
// for the pool and the throttle do not count.
func (c *Consumer) LongUntil(topic string) time.Time {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	if slices.ContainsFunc(c.spans, func(s span) bool { return s.Topic == topic && s.runsLong(now) }) {
		return now
	}
	return c.long[topic]
}

// ParkedBusyUntil is BusyUntil for the parked events of a topic. Any work on one of them counts too, because they have no offset that
// would show progress.
func (c *Consumer) ParkedBusyUntil(topic string) time.Time {
	own := func(e *Event) bool { return e.Parked && e.Topic == topic }
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	until := later(c.parked[topic], c.busyUntil(now, own))
	for i := range c.spans {
		if s := &c.spans[i]; s.counts() && own(&s.Event) {
			until = later(until, s.until(now))
		}
	}
	return until
}

// busyUntil accepts no other reason while an own event repeats, or its handler is overdue. The caller holds mu.
func (c *Consumer) busyUntil(now time.Time, own func(*Event) bool) time.Time {
	busy, hung := c.busy, c.repeatingSince(now, own)
	for i := range c.spans {
		s := &c.spans[i]
		if s.explains(now) {
			busy = later(busy, s.until(now))
		}
		if s.overdue(now) && own(&s.Event) && s.until(now).Before(hung) {
			hung = s.until(now)
		}
	}
	if hung.Before(busy) {
		return hung
	}
	return busy
}

func later(a, b time.Time) time.Time {
	if b.After(a) {
		return b
	}
	return a
}

// AddBreaker adds the function that tells whether a circuit breaker is open.
func (c *Consumer) AddBreaker(open func() bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.breakers = append(c.breakers, open)
}

// BreakerOpen reports whether one of the consumer's circuit breakers is open.
func (c *Consumer) BreakerOpen() bool {
	c.mu.Lock()
	breakers := c.breakers
	c.mu.Unlock()
	return slices.ContainsFunc(breakers, func(open func() bool) bool { return open() })
}

// CountUnrecorded counts an event that a user's chain has acknowledged without a result in the inbox.
func (c *Consumer) CountUnrecorded() {
	c.mu.Lock()
	defer c.mu.Unlock()
	c.unrecorded++
}

// Unrecorded returns that count.
func (c *Consumer) Unrecorded() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return c.unrecorded
}

// Stats counts the spans of a consumer.
type Stats struct {
	Attempts int
	Longest  time.Duration // of those attempts
	Overdue  int           // attempts and calls that have outlived their time limit
	Hung     int           // those of Overdue that have outlived it by MaxStandstill
	Waiting  int
}

// Stats returns the present counts.
func (c *Consumer) Stats() (stats Stats) {
	c.mu.Lock()
	defer c.mu.Unlock()
	now := time.Now()
	for i := range c.spans {
		switch s := &c.spans[i]; {
		case s.overdue(now):
			stats.Overdue++
			if now.Sub(s.until(now)) >= MaxStandstill {
				stats.Hung++
			}
		case s.kind == handling:
			stats.Attempts++
			stats.Longest = max(stats.Longest, now.Sub(s.began))
		case s.kind == waiting:
			stats.Waiting++
		}
	}
	return stats
}

// sweep returns each overdue span once. It also forgets hindered events that have gone to another process.
func (c *Consumer) sweep(now time.Time) (overdue []span) {
	c.mu.Lock()
	defer c.mu.Unlock()
	maps.DeleteFunc(c.hindered, func(_ string, at time.Time) bool { return now.Sub(at) > memory })
	maps.DeleteFunc(c.repeats, func(_ string, r repeat) bool { return now.Sub(r.last) > memory })
	for i := range c.spans {
		if s := &c.spans[i]; s.overdue(now) && !s.reported {
			s.reported, overdue = true, append(overdue, *s)
		}
	}
	return overdue
}
