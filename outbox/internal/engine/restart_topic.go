package engine

import (
	"slices"
	"time"
)

// restart lets a topic send again after an event was not sent. It puts the unsent events back at the front of the queue, in their
// original order. It parks the refused events and their followers.
//
// The topic's next batches get a new generation. After a failure, a publisher sends nothing more of the same generation, so that no
// event overtakes the failed one.
//
// Call restart only when the topic has no batch in flight. Only then is it certain which events were sent.
func (e *Engine) restart(q *topicQueue, now time.Time) {
	q.generation = NextGeneration()
	q.dirty = false
	slices.SortFunc(q.failed, bySeq)
	q.ready = slices.Concat(q.failed, q.ready)
	q.failed = nil

	// Park nothing in a held topic. Its earlier events may have been dropped from memory, so these must be read again after them.
	parkedRefused := false
	if !q.isHeld() {
		parkedRefused = e.parkRefused(q)
		e.parkPaused(q)
	}
	if parkedRefused {
		q.makeWay()
	} else if q.unsent && !q.delayed { // a batch was not attempted, and no failure has caused a pause yet
		e.delay(q, now)
	}
	q.answered = 0
	q.unsent = false
	q.delayed = false

	switch {
	case q.hold != nil && q.hold.reason == holdPaused: // an operator's pause outranks any other reason
		e.holdTopic(q, holdPaused, q.failure, now)
	case q.gone:
		e.holdTopic(q, holdUnavailable, q.failure, now)
	case q.hold != nil: // the hold continues, for example after a failed probe
		e.holdTopic(q, q.hold.reason, q.failure, now)
	}
}

// allowanceFactor is how many events may be in flight after a refusal, for each event that got an answer.
const allowanceFactor = 4

// makeWay keeps refused events from slowing the other events of their topic.
//
// A refusal wastes the work on all events in flight behind it. So makeWay limits the events in flight, the topic's allowance. For
// example, if the broker has acknowledged 9 events and refused the tenth, the allowance is 40. Acknowledgements raise it again.
//
// makeWay also moves the events that were refused before to the end of the queue. That keeps the order of each key, because the
// events that must follow them are parked.
func (q *topicQueue) makeWay() {
	q.allowance = allowanceFactor * max(q.answered, 1)
	refusedBefore := make([]*Item, 0, q.retries)
	q.ready = slices.DeleteFunc(q.ready, func(i *Item) bool {
		if !i.wasRefused() {
			return false
		}
		refusedBefore = append(refusedBefore, i)
		return true
	})
	q.ready = append(q.ready, refusedBefore...)
}

// parkPaused parks the queued events of the aggregates that an operator has paused. Call it only when the topic has no batch in
// flight, because an earlier event of the same key may still be refused.
func (e *Engine) parkPaused(q *topicQueue) {
	if len(e.paused.Aggregates) == 0 {
		return
	}
	var paused []*Item
	q.ready = slices.DeleteFunc(q.ready, func(i *Item) bool {
		if !i.keyed() || e.blocking(i) == nil {
			return false
		}
		paused = append(paused, i)
		return true
	})
	for _, i := range paused {
		e.place(i)
	}
}

// parkRefused parks the refused events in a topic's queue, and the events that must wait behind them. It reports whether it has
// parked a refused event.
//
// A refusal counts only if all earlier events of the key were sent. Suppose that a key's first event has timed out, and the broker
// has refused its second. Parking the second would block the key in front of the first. So both stay queued, and are sent again.
func (e *Engine) parkRefused(q *topicQueue) (parked bool) {
	refusalsLeft := 0
	for _, i := range q.ready {
		if i.refused != nil {
			refusalsLeft++
		}
	}
	if refusalsLeft == 0 {
		return false
	}
	hasUnsent := map[OrderKey]bool{} // the keys with an earlier event that stays queued
	var followers []*Item
	q.ready = slices.DeleteFunc(q.ready, func(i *Item) bool {
		refused := i.refused != nil
		if refused {
			refusalsLeft--
		}
		isRetry := i.Parked != nil && i.Parked.State == StateRetrying // a retried event does not wait behind its own parked row
		if i.keyed() && !isRetry && e.isBehind(i) {
			followers = append(followers, i)
			return true
		}
		if refused && (!i.keyed() || !hasUnsent[i.orderKey()]) {
			e.refuse(i)
			parked = true
			return true
		}
		i.refused = nil
		if refusalsLeft > 0 && i.keyed() { // after the last refusal, nothing reads hasUnsent
			hasUnsent[i.orderKey()] = true
		}
		return false
	})
	for _, i := range followers {
		i.refused = nil
		e.place(i)
	}
	return parked
}
