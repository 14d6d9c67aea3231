// Package poison tells which events Watermill's PoisonQueue has taken, and which of them were repaired since.
//
// PoisonQueue acks a failed event, so its inbox row says only done. The failure is known from its poison message, a copy in the outbox.
// That message is open until the event is requeued, or a refill has handled it again. It does not name the consumer that has failed,
// so in doubt it stays open.
package poison

import (
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/format/usertext"
)

// State is the word for an event with an open poison message.
const State = "poisoned"

// RefillCommand returns the command that handles a poisoned event again.
func RefillCommand(eventID string) string {
	return "millrace reconcile refill --handled --event " + usertext.ShellWord(eventID) + " --reason R --yes"
}

// Event is what the tables know of an event with poison copies. The zero Event was never poisoned.
type Event struct {
	Results []Result // one for each consumer that has the event, except those that have skipped it

	copies []Copy // the oldest first
}

// Copy is a poison message, or a message that was published again from one.
type Copy struct {
	ID, Handler string

	at              time.Time
	topic, failedOn string
	isPoison        bool
	derived         bool // its id is derived from the event, so a second failure writes no second message
}

// Result is an event's inbox row.
type Result struct {
	Consumer, Topic string

	done             bool
	written, changed time.Time
	handledBefore    *time.Time  // nil unless a refill has written the row
	namedRefills     []time.Time // of this consumer, which have named the event's id; the oldest first
}

// Poisoned reports whether the event has an open poison message.
func (e Event) Poisoned() bool { return len(e.Open()) > 0 }

// Open returns the open poison messages, the oldest first.
func (e Event) Open() (open []Copy) {
	lastOn := map[string]time.Time{} // by topic
	for _, c := range e.copies {
		lastOn[c.topic] = c.at
	}
	for _, c := range e.copies {
		requeued := lastOn[c.failedOn].After(c.at) // each consumer of that topic gets the event again
		if c.isPoison && !requeued && !e.allHandledAfter(c) {
			open = append(open, c)
		}
	}
	// With several consumers, an operator who names the event for one of them says which one has failed.
	for _, r := range e.Results {
		for _, at := range e.repairsBy(r) {
			n := slices.IndexFunc(open, func(c Copy) bool { return !c.derived && c.at.Before(at) })
			if n >= 0 {
				open = slices.Delete(open, n, n+1)
			}
		}
	}
	return open
}

// allHandledAfter reports whether each consumer that may have written the message has handled the event again since.
func (e Event) allHandledAfter(c Copy) bool {
	if c.derived || len(e.Results) == 0 {
		return false
	}
	return !slices.ContainsFunc(e.Results, func(r Result) bool { return !r.done || !r.refilledAfter(c) })
}

func (r Result) refilledAfter(c Copy) bool { return r.handledBefore != nil && r.written.After(c.at) }

// repairsBy returns the times of the consumer's named refills that have each answered one failure. A refill had another purpose if
// no failure lies between it and the previous refill.
func (e Event) repairsBy(r Result) (times []time.Time) {
	if !r.done || r.handledBefore == nil {
		return nil
	}
	var previous time.Time
	for _, at := range r.namedRefills {
		failedBetween := func(c Copy) bool { return c.isPoison && c.at.After(previous) && c.at.Before(at) }
		if slices.ContainsFunc(e.copies, failedBetween) {
			times = append(times, at)
		}
		previous = at
	}
	return times
}

// RefillUntil returns the end of the period for a refill that repairs the event at one consumer. If a refill has followed the last
// failure, the period is that refill's, so a second run repeats nothing. ok is false if there is neither a failure nor such a refill.
func (e Event) RefillUntil(r Result) (until time.Time, ok bool) {
	unanswered := func(c Copy) bool { return !r.refilledAfter(c) }
	switch {
	case r.done && slices.ContainsFunc(e.Open(), unanswered):
		return r.changed.Add(time.Microsecond), true // a period excludes its end
	case r.handledBefore != nil:
		return r.handledBefore.Add(time.Microsecond), true
	}
	return time.Time{}, false
}
