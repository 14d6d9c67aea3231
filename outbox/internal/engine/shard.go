package engine

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

// Token proves the right to settle a shard's events. It must come from the claim's own transaction.
type Token struct {
	Shard        int16
	ClaimID      string
	ClaimVersion int64
}

// Frontier is a read position. Every event that is visible in Snapshot, at a position up to Position, has been read.
type Frontier struct {
	Snapshot string
	Position int64
}

// Claimed is a shard that was just claimed, with the state that earlier owners left.
type Claimed struct {
	Token
	Frontier
	TakenOver    bool
	Takeovers    int   // in a row without progress
	Suspect      int64 // the position that was being sent alone; 0 = none
	SuspectTries int

	ResumeTo int64 // up to this position events may be settled or parked already
	Lanes    []LaneRow
	Keys     []KeyRow
}

// mark is a frontier and the number of events that still have to be settled before it may be stored.
type mark struct {
	Frontier
	pending int
	open    bool // late events are still being drained into it
}

// Shard is a shard under this relay's lease.
type Shard struct {
	Token
	Main  *lane            // reads every topic that has no lane of its own
	lanes map[string]*lane // by topic

	// A shard may have thousands of lanes. These lists keep frequent work away from the lanes that only wait.
	moving   map[*lane]bool // lanes with marks
	changed  map[*lane]bool // lanes that may differ from their rows
	busiest  []*lane        // the last few lanes whose events the main lane has met
	excluded string         // topics that the main lane's planned read skips, joined by commas

	leaving  bool
	gone     bool
	rows     int // unsettled
	bytes    int64
	inFlight int // events with the publisher, in a statement, or waiting for their receipt

	guard     *guard
	counted   bool           // the database counts takeovers without progress
	cleared   bool           // this owner has found nothing more to send, so that count is to be reset
	discarded map[int64]bool // positions of the pending events that this owner has discarded
}

// lane is a read position in a shard. A held topic gets its own lane, so that the shard's main lane can continue with the other
// topics.
type lane struct {
	Shard *Shard
	Topic string // "" = the main lane

	Read     Frontier // events have been read up to here
	end      Frontier // of the last read that left no visible event unread
	ResumeTo int64    // up to here events may be settled already; 0 when passed
	epoch    int      // grows with each rewind, which voids a running read

	marks    []*mark // ascending; the first holds back the rest
	Settled  Frontier
	stored   Frontier
	storedAt time.Time
	saved    bool // the database has the lane's current state, except perhaps its frontier
	exists   bool // the database has a row for the lane, perhaps outdated

	wanted int  // rows to ask for, adapted to earlier reads
	empty  bool // a read has found nothing left
	tried  bool // it was read since it was opened or rewound
	merged bool // it has caught up with the main lane, which reads its topic again
}

const (
	minWanted = 16
	// ResumeWindow is how many positions a read may cover when it skips events. It keeps statements short and lets progress be
	// stored.
	ResumeWindow = 50_000 // positions one read may pass that skips events, so that each statement is bounded and progress is stored
	// Unbounded is the window of a read that has no upper position.
	Unbounded = -1 // instead of a window
)

func newShard(t Token, stored Frontier, resumeTo int64) *Shard {
	s := &Shard{Token: t, lanes: map[string]*lane{}, moving: map[*lane]bool{}, changed: map[*lane]bool{}, discarded: map[int64]bool{}}
	s.Main = s.newLane("", stored, resumeTo)
	return s
}

func (s *Shard) newLane(topic string, from Frontier, resumeTo int64) *lane {
	l := &lane{Shard: s, Topic: topic, Read: from, Settled: from, stored: from, wanted: minWanted}
	if resumeTo > from.Position {
		l.ResumeTo = resumeTo
	}
	return l
}

// all returns the main lane and the others in the order of their topics.
func (s *Shard) all() []*lane {
	all := []*lane{s.Main}
	for _, topic := range slices.Sorted(maps.Keys(s.lanes)) {
		all = append(all, s.lanes[topic])
	}
	return all
}

// laneOf returns the lane that reads a topic.
func (s *Shard) laneOf(topic string) *lane {
	if l := s.lanes[topic]; l != nil && !l.merged {
		return l
	}
	return s.Main
}

// topics joins the topics of the matching lanes with commas. A topic's name never contains a comma.
func (s *Shard) topics(of func(*lane) bool) string {
	var topics []string
	for topic, l := range s.lanes {
		if of(l) {
			topics = append(topics, topic)
		}
	}
	return strings.Join(topics, ",")
}

// Excluded lists the topics that the planned read of a main lane skips.
func (l *lane) Excluded() string {
	if l.Topic != "" {
		return ""
	}
	return l.Shard.excluded
}

// advance moves the lane's frontier to where a read took it.
func (l *lane) advance(to Frontier) *mark {
	l.Read = to
	l.moved()
	m := &mark{Frontier: to}
	if n := len(l.marks); n > 0 && l.marks[n-1].pending == 0 && !l.marks[n-1].open {
		l.marks[n-1] = m // nothing waits for the one before: keep the list short
	} else {
		l.marks = append(l.marks, m)
	}
	return m
}

// moved records that a read has given the lane a mark.
func (l *lane) moved() {
	l.tried = true
	if l.Topic != "" {
		l.Shard.moving[l], l.Shard.changed[l] = true, true
	}
}

// outdate makes the relay write the lane's row.
func (l *lane) outdate() { l.saved, l.Shard.changed[l] = false, true }

// behind reports whether this relay still has to read the lane up to the main lane.
func (l *lane) behind() bool { return !l.merged && !l.Shard.gone && !l.Shard.leaving }

// passMarks moves the settled frontier past the leading marks that have no pending events.
func (l *lane) passMarks() {
	for len(l.marks) > 0 && l.marks[0].pending == 0 && !l.marks[0].open {
		l.Settled = l.marks[0].Frontier
		l.marks[0] = nil
		l.marks = l.marks[1:]
	}
}

// rewind moves the lane back to its settled frontier. Reads then skip settled events as far as this lane or the main lane had
// come.
func (l *lane) rewind() {
	l.ResumeTo = max(l.ResumeTo, l.Read.Position, l.Shard.Main.Read.Position)
	l.Read, l.marks, l.wanted, l.merged, l.tried = l.Settled, nil, minWanted, false, false
	l.epoch++
}

// done reports whether the lane has caught up and settled all its events, so that it can be removed.
func (l *lane) done() bool { return l.merged && len(l.marks) == 0 }

func (s *Shard) passMarks() {
	s.Main.passMarks()
	for l := range s.moving {
		l.passMarks()
		if len(l.marks) == 0 {
			delete(s.moving, l)
		}
	}
}

// storable returns the frontier that may be stored. It does not advance while a lane is missing in the database, because a crash
// would lose that lane's events.
func (s *Shard) storable() Frontier {
	for l := range s.changed {
		if !l.exists {
			return s.Main.stored
		}
	}
	return s.Main.Settled
}

// adapt sets the size of the lane's next read from the result of the last one.
func (l *lane) adapt(asked, got, most int) {
	if asked == 0 {
		return // the lane has only waited
	}
	if got >= asked {
		l.wanted = min(l.wanted*2, most)
	} else {
		l.wanted = max(minWanted, min(l.wanted, got*2))
	}
}

const (
	// GuardAfter is the number of takeovers in a row without progress after which a shard gets a guard.
	GuardAfter  = 3    // takeovers in a row without progress
	guardEvents = 1000 // least number of events that a guard sends one by one
	crashTries  = 2    // an event is quarantined after this many relays ended while sending it alone
)

// guard protects a shard after takeovers without progress, when an event may be crashing relays. The relay sends events one at a
// time and records each first, so that the next owner knows the suspect. The session clears the record
// when the event has proved harmless.
type guard struct {
	suspect int64 // the position on record when the shard was claimed
	tries   int   // how many relays ended while sending it
	left    int   // events to send until the guard ends
}

var errCrashes = errors.New("the event crashes relays")

// crashesRelays reports whether enough relays have ended while sending this event alone.
func (i *Item) crashesRelays() bool {
	g := i.Shard.guard
	return g != nil && g.tries >= crashTries && g.suspect == i.Position
}

// guarded says whether events have to be sent one at a time. It first clears the shards in which no event is left to suspect.
func (e *Engine) guarded(now time.Time) bool {
	guarded := false
	loaded := e.loading == Room{} && len(e.releases) == 0 && !e.DueIn(now) // no parked event waits to be loaded
	for _, s := range e.Shards {
		if (s.guard != nil || s.counted && !s.cleared) && loaded && s.rows == 0 && e.hasBeenRead(s) {
			s.guard = nil // every possible suspect has been sent
			if e.isIdle(s) {
				s.cleared, e.storeNow = true, true
			}
		}
		guarded = guarded || s.guard != nil
	}
	return guarded
}

// hasBeenRead reports whether all events that an earlier owner could have read are settled, except those of held topics.
func (e *Engine) hasBeenRead(s *Shard) bool {
	unread := func(l *lane) bool { return l != nil && (!l.tried || l.ResumeTo > 0 || len(l.marks) > 0) } // the first read finds the late events
	return !unread(s.Main) && !slices.ContainsFunc(e.open, func(q *topicQueue) bool { return !q.isHeld() && unread(s.lanes[q.topic]) })
}

// isIdle reports whether every lane has been read to its end, except those of paused topics.
func (e *Engine) isIdle(s *Shard) bool {
	for topic, l := range s.lanes {
		if !l.empty && !l.merged && !e.paused.Topics[topic] {
			return false
		}
	}
	return s.Main.empty && !s.leaving
}

// passedGuard counts an event that was sent without a crash.
func (e *Engine) passedGuard(s *Shard) {
	if s.guard == nil {
		return
	}
	if s.guard.left--; s.guard.left <= 0 {
		s.guard = nil
	}
}

// crashed returns the failure of an event that is quarantined for crashing relays.
func crashed(tries int) failure {
	return failure{Stage: "relay", Class: ClassCrash, Text: fmt.Sprintf("%d relays ended without progress while sending this event alone", tries)}
}
