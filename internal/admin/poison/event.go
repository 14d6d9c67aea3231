// Package poison tells which events Watermill's PoisonQueue has taken, and which of them were repaired since.
//
// PoisonQueue acks a failed event, so its inbox row says only done. The failure is known from its poison message in the outbox.
// That message is open until the event is requeued, or a refill has handled it again. It does not name the consumer that has failed,
// so in doubt it stays open.
package poison

import (
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/format/suggest"
)

// State is the word for an event with an open poison message.
const State = "poisoned"

// pipelineSubscriber is Watermill's name for the subscribers of a pipeline. A handler on any other subscriber may have no inbox row.
const pipelineSubscriber = "router.subscriber"

// RefillCommand returns the command that handles a poisoned event again.
func RefillCommand(eventID string) string {
	return "millrace reconcile refill --handled --event " + suggest.ShellWord(eventID) + " --reason R --yes"
}

// Event is what the tables know of an event with poison messages. The zero Event was never poisoned.
type Event struct {
	Results []Result // one for each consumer that has the event, except those that have skipped it

	copies []Copy // the oldest first
}

// Copy is a poison message, or a message that was published again from one.
type Copy struct {
	ID, Handler string

	at              time.Time
	topic, failedOn string
	subscriber      string // the Go type of the failed handler's subscriber
	consumed        bool   // a consumer of the message's topic has got the message, and may have done the event's work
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

// ConsumerInDoubt reports whether an operator must say which consumer has failed. That is so if several consumers have the event. It is
// also so if the failed handler has another subscriber, as in a service that is half moved: the only inbox row may then be a healthy one.
func (e Event) ConsumerInDoubt() bool {
	return len(e.Results) > 1 || slices.ContainsFunc(e.copies, Copy.mayLackRow)
}

func (c Copy) mayLackRow() bool { return c.isPoison && c.subscriber != pipelineSubscriber }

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

// RepairedAt reports whether the consumer has got the event again since one of its poison messages, by a refill or a requeue.
// If it has failed again then, a later message says so.
func (e Event) RepairedAt(consumer, copyID string) bool {
	n := slices.IndexFunc(e.copies, func(c Copy) bool { return c.ID == copyID })
	if n < 0 || e.copies[n].derived {
		return false
	}
	c := e.copies[n]
	return slices.ContainsFunc(e.copies[n+1:], func(later Copy) bool { return later.topic == c.failedOn }) ||
		slices.ContainsFunc(e.Results, func(r Result) bool { return r.Consumer == consumer && r.refilledAfter(c) })
}

// allHandledAfter reports whether each consumer that may have written the message has handled the event again since.
func (e Event) allHandledAfter(c Copy) bool {
	if c.derived || c.mayLackRow() || len(e.Results) == 0 {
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
// failure, the period is that refill's, so a second run repeats nothing. If such a refill could repeat an effect, the operator must
// choose the period, and obstacle says why.
func (e Event) RefillUntil(r Result) (until time.Time, obstacle string) {
	unanswered := slices.DeleteFunc(e.Open(), r.refilledAfter)
	wasRefilled := r.handledBefore != nil
	needsRepair := r.done && len(unanswered) > 0
	switch {
	case !needsRepair && wasRefilled:
		return r.handledBefore.Add(time.Microsecond), "" // a period excludes its end
	case !needsRepair:
		return time.Time{}, "it was requeued or repaired, or consumer " + r.Consumer + " has not finished it"
	case slices.ContainsFunc(unanswered, func(c Copy) bool { return c.consumed }):
		return time.Time{}, "a consumer of the poison topic has got its message, and may have done the work"
	case wasRefilled && e.ConsumerInDoubt():
		return time.Time{}, "consumer " + r.Consumer + " has handled it again already, and the later failure may be another consumer's"
	}
	return r.changed.Add(time.Microsecond), ""
}
