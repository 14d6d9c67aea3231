package transport

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/millrace-go/millrace/event"
)

// keptFor is how long a free turn is kept for a backlog that does not move. A new event can fail in its place without end, or wait for
// the end of a pause, and parked events must not wait for that.
const keptFor = time.Second

// Turn lets a handler on a user's router run alone, as it did on Watermill, although its topic has parked events. It is the one permit
// of a topic with one partition. The broker's subscription tells it who reads the topic, and whether new events wait.
//
// Each attempt takes the turn, and new events go first. Parked events get it only in the process that reads the topic, or in one that
// stands in for a missing reader. A nil Turn limits nothing. It is safe for concurrent use.
type Turn struct {
	opened chan struct{} // see Opened

	mu      sync.Mutex
	changed chan struct{} // closed at the next change; nil until an attempt waits for that

	lifted, reads, standsIn bool

	running  chan struct{} // closed when the running attempt ends; nil while the turn is free
	leftOver chan struct{} // the value of running at the last Leave

	arriving int    // new events that wait in Take
	parked   []*int // parked events that wait in Take, in their order

	backlog bool      // the broker's subscription has unhandled events
	moved   time.Time // when the first of them became the first, or ended its first attempt
	untried bool      // that attempt has not ended
}

// NewTurn returns the Turn of a process that does not read the topic yet.
func NewTurn() *Turn { return &Turn{opened: make(chan struct{}, 1)} }

// Take waits for the turn. Call give after the attempt. It returns nil if the delivery stops first, or if the event is parked and has
// become another process's.
func (t *Turn) Take(ctx context.Context, parked bool) (give func()) {
	if t == nil {
		return func() {}
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if t.lifted {
		return func() {}
	}
	place := t.line(parked)
	defer t.leaveLine(place)
	for !t.lifted {
		var expiry <-chan time.Time
		switch kept := keptFor - time.Since(t.moved); {
		case parked && !t.reads && !t.standsIn:
			return nil
		case t.running != nil, parked && (t.arriving > 0 || t.parked[0] != place):
		case parked && t.backlog && kept > 0:
			expiry = time.After(kept)
		default:
			t.running = make(chan struct{})
			return func() { t.give(parked) }
		}
		if !t.await(ctx, expiry) {
			return nil
		}
	}
	return func() {}
}

// line notes an attempt that waits. The place of a new event is nil, because the partition delivers only one at a time.
func (t *Turn) line(parked bool) (place *int) {
	if !parked {
		t.arriving++
		return nil
	}
	place = new(int)
	t.parked = append(t.parked, place)
	return place
}

func (t *Turn) leaveLine(place *int) {
	if place == nil {
		t.arriving--
	}
	t.parked = slices.DeleteFunc(t.parked, func(other *int) bool { return other == place })
	t.wake()
}

// await releases mu until the next change or the expiry. It returns false if the delivery stops first.
func (t *Turn) await(ctx context.Context, expiry <-chan time.Time) bool {
	if t.changed == nil {
		t.changed = make(chan struct{})
	}
	changed := t.changed
	t.mu.Unlock()
	defer t.mu.Lock()
	select {
	case <-changed:
	case <-expiry:
	case <-ctx.Done():
		return false
	case <-event.Stopping(ctx):
		return false
	}
	return true
}

func (t *Turn) give(parked bool) {
	t.change(func() {
		close(t.running)
		t.running = nil
		if !parked && t.untried { // its ack follows, however long the attempt or the wait for it was
			t.moved, t.untried = time.Now(), false
		}
	})
}

// Lift ends the rule for good, because the topic has several partitions, or its subscriber delivers different keys at the same time.
func (t *Turn) Lift() { t.change(func() { t.lifted = true; t.open() }) }

// Enter says that this process reads the topic.
func (t *Turn) Enter() { t.change(func() { t.reads, t.standsIn = true, false; t.open() }) }

// Opened gets a signal after Lift and Enter, so that the parked events need not wait for a poll.
func (t *Turn) Opened() <-chan struct{} {
	if t == nil {
		return nil
	}
	return t.opened
}

func (t *Turn) open() {
	select {
	case t.opened <- struct{}{}:
	default:
	}
}

// Leave reverses Enter. The process should keep the topic until the channel of Vacated is closed.
func (t *Turn) Leave() { t.change(func() { t.reads, t.leftOver = false, t.running }) }

// Vacated returns a channel that is closed once the attempt has ended that was running at the last Leave.
func (t *Turn) Vacated() <-chan struct{} {
	var running chan struct{}
	t.read(func() { running = t.leftOver })
	if running == nil {
		running = make(chan struct{})
		close(running)
	}
	return running
}

// Moved says that the topic has another first unhandled event, or none any more.
func (t *Turn) Moved(backlog bool) {
	t.change(func() { t.backlog, t.moved, t.untried = backlog, time.Now(), true })
}

// StandIn says whether this process takes the parked events, because no reader does.
func (t *Turn) StandIn(standsIn bool) { t.change(func() { t.standsIn = standsIn }) }

// TurnState is what a Turn means for the parked events of its process.
type TurnState struct {
	Applies  bool // they run one at a time
	Away     bool // this process does not read the topic
	StandsIn bool // it takes them anyway, because no reader does
	Yields   bool // one of them waits behind new events
}

// State returns the zero value for a nil or lifted Turn.
func (t *Turn) State() (s TurnState) {
	t.read(func() {
		s = TurnState{Applies: true, Away: !t.reads, StandsIn: t.standsIn, Yields: t.backlog && len(t.parked) > 0}
	})
	return s
}

// read calls f with mu held, unless the Turn is nil or lifted.
func (t *Turn) read(f func()) {
	if t == nil {
		return
	}
	t.mu.Lock()
	defer t.mu.Unlock()
	if !t.lifted {
		f()
	}
}

// change calls f as read does, and then wakes the waiting attempts.
func (t *Turn) change(f func()) {
	t.read(func() {
		f()
		t.wake()
	})
}

func (t *Turn) wake() {
	if t.changed != nil {
		close(t.changed)
		t.changed = nil
	}
}
