package outbox

import (
	"time"

	"github.com/millrace-go/millrace/internal/process/backoff"
)

// phase is the part of its life that a session is in. It only moves forward.
type phase uint8

const (
	joining  phase = iota // the keeper has not reported its first claim yet
	working               // events are read, sent and settled
	stopping              // only the events in flight are settled
)

// chore is a kind of statement, of which a session runs one at a time.
type chore struct {
	running  bool
	at       time.Time // the next one starts no earlier
	failures int       // in a row
}

func (c *chore) ready(now time.Time) bool { return !c.running && !now.Before(c.at) }

// backOff delays the next statement after a failure.
func (c *chore) backOff(config *SubscriberConfig) {
	c.at = time.Now().Add(backoff.Jittered(c.failures, config.MinBackoff, config.MaxBackoff))
	c.failures++
}

// reads is the chore of reading the outbox.
type reads struct {
	chore
	intake     intake
	pace       pace
	began      time.Time // of the last read
	thoroughAt time.Time // from when the next read searches each shard
	freeShards int       // as the last read counted them

	rereadLogged time.Time // when the running search of the history was last logged; zero = none runs

	version   int64     // of the control row, as the last read saw it
	controlAt time.Time // when that row is read by itself, if the intake is full
}

// intake says whether a session takes more events.
type intake uint8

const (
	intakeOpen    intake = iota
	intakeFull           // there is no room, or no shard
	intakeDrained        // a session that runs once has read all its events
)

// due reports whether a statement of the chore may start. If only its time has not come, the loop wakes up then.
func (x *session) due(c *chore) bool {
	if !c.running && x.now.Before(c.at) {
		x.wakeBy(c.at)
	}
	return c.ready(x.now)
}

// wakeBy makes the next step begin at the given time, or earlier.
func (x *session) wakeBy(at time.Time) {
	if at.Before(x.next) {
		x.next = at
	}
}

// pause returns how long the loop may sleep after a step.
func (x *session) pause() time.Duration { return max(time.Until(x.next), time.Millisecond) }

// inFlight reports whether an event is being read, sent, settled or parked.
func (x *session) inFlight() bool {
	return x.reads.running || x.settling.running || x.parking.running || !x.engine.Idle()
}
