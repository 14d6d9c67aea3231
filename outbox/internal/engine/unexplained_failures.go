package engine

import (
	"errors"
	"math/rand/v2"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/transport"
)

// ClassUnexplained is the error class of an event that keeps failing while the publisher accepts others.
const ClassUnexplained = "unexplained"

const (
	doubtAfter = 3 // failures of one event before a canary goes first
	canaries   = 2 // acknowledgements, each followed by a failure of the event, before it is parked
)

// doubt is a topic's search for the cause of unexplained failures. A stock publisher returns the same error for an outage and for
// an event that it will never take. So the relay sends a canary, an event of another key, and then the failing event again. In an
// outage the canary fails too, and nothing is parked.
//
// Two accepted canaries park the event, or one if there is no other. Without any canary, other topics count as evidence, but only
// for one event until the topic accepts another.
//
// The state names events by their place, so that it survives the probes of a held topic.
type doubt struct {
	of, canary Place
	key        OrderKey
	keyed      bool
	failures   int
	generation uint64 // of the last failure: only the first failure of a generation counts
	ask        bool   // the next batch begins with a canary
	alone      bool   // the last search found no canary
	searches   int

	own, all evidence // from the acknowledgements of this topic, and of all topics
}

// evidence counts how often an event has failed again after the publisher had accepted others.
type evidence struct {
	acks  uint64 // at the event's last failure
	times int
}

func (v *evidence) note(acks uint64, counts bool) {
	if counts && acks > v.acks {
		v.times++
	}
	v.acks = acks
}

// lastingError is an unexplained failure that is blamed on the event. The event is parked, but never quarantined.
type lastingError struct{ error }

func (e lastingError) Unwrap() error { return e.error }

func isLasting(err error) bool { return err != nil && errors.As(err, new(lastingError)) }

// IsRefusal reports whether a failure that BatchEnded has returned parks its event.
func IsRefusal(err error) bool { return err != nil && (event.IsPermanent(err) || isLasting(err)) }

// weigh counts the verdict on an event. It returns err, as a lastingError if the event is at fault.
func (e *Engine) weigh(q *topicQueue, i *Item, err error) error {
	d := &q.doubt
	switch {
	case err == nil:
		e.acks, q.acks, q.blamedAlone = e.acks+1, q.acks+1, false
		if d.failures > 0 && d.of == i.Place() {
			*d = doubt{}
		}
		return nil
	case !transport.IsUnexplained(err):
		return err
	case i.wasRefused() && i.Parked.Unexplained:
		return lastingError{err} // the row has its own pause, and the topic must not wait for it
	case d.generation == q.generation:
		return err
	case d.failures > 0 && d.canary == i.Place():
		d.generation, d.canary = q.generation, Place{}
		return err
	case d.of != i.Place():
		*d = doubt{of: i.Place(), key: i.orderKey(), keyed: i.keyed()}
	}
	if d.failures > 0 && q.acks > d.own.acks {
		q.failures = 0 // the broker answers, so the next canary need not wait long
	}
	d.own.note(q.acks, d.failures >= doubtAfter)
	d.all.note(e.acks, d.failures >= doubtAfter)
	d.failures++
	d.generation, d.ask = q.generation, d.failures >= doubtAfter
	switch {
	case d.own.times >= canaries, d.alone && d.own.times > 0:
	case d.alone && d.all.times >= canaries && !q.blamedAlone:
		q.blamedAlone = true
	default:
		return err
	}
	*d, q.failures = doubt{generation: q.generation}, 0
	return lastingError{err}
}

// sendCanaryFirst moves an event of another key to the front of the queue. It is the first waiting event of its key and nothing is in
// flight, so every key keeps its order.
//
// It takes an event with the fewest attempts. Bad events often come in a row, so it takes the newest and a random one in turn.
func (e *Engine) sendCanaryFirst(q *topicQueue) {
	d := &q.doubt
	seen := map[OrderKey]bool{d.key: d.keyed}
	best, equal := -1, 0
	for n, i := range q.ready {
		if i.keyed() {
			if seen[i.orderKey()] {
				continue
			}
			seen[i.orderKey()] = true
		}
		switch {
		case i.Place() == d.of || i.wasRefused() || e.isPaused(i):
		case best < 0 || i.Attempts < q.ready[best].Attempts:
			best, equal = n, 1
		case i.Attempts == q.ready[best].Attempts:
			if equal++; d.searches%2 == 0 || rand.N(equal) == 0 {
				best = n
			}
		}
	}
	d.searches++
	if d.ask, d.alone = false, best < 0; d.alone {
		return
	}
	canary := q.ready[best]
	copy(q.ready[1:best+1], q.ready[:best])
	q.ready[0], d.canary = canary, canary.Place()
}
