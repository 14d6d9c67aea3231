package engine

import (
	"errors"
	"slices"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

// BatchEnded applies the verdicts of a batch and returns the first failure. Acknowledged events are settled next, and refused
// events are parked.
func (e *Engine) BatchEnded(b *Batch, now time.Time) (failure error) {
	q := e.topics[b.Topic]
	e.inFlight--
	q.inFlight--
	acked := 0
	for n, v := range b.end() {
		i := b.Items[n]
		q.sending = Room{q.sending.Rows - 1, q.sending.Bytes - i.Size}
		i.Shard.inFlight--
		v.Err = e.weigh(q, i, v.Err)
		if !errors.Is(v.Err, event.ErrNotAttempted) {
			i.Attempts++
			if failure == nil {
				failure = v.Err
			}
		}
		if q.dirty = q.dirty || v.Err != nil; i.Shard.gone {
			e.uncount(i)
			continue
		}
		if v.Err == nil {
			i.Receipt = v.receipt
			i.Shard.inFlight++
			e.Acked = append(e.Acked, i)
			acked++
			continue
		}
		if IsRefusal(v.Err) {
			i.refused = v.Err
			q.answered++
		}
		if i.Shard.leaving { // the next owner reads it
			e.uncount(i)
			continue
		}
		q.failed = append(q.failed, i)
	}
	e.judge(q, acked, failure, now)
	if q.inFlight == 0 && q.dirty {
		e.restart(q, now)
	}
	return failure
}

// judge decides after a batch when to try the topic again and whether to hold it.
func (e *Engine) judge(q *topicQueue, acked int, failure error, now time.Time) {
	q.answered = min(q.answered+acked, e.config.MaxUnsettled)
	q.allowance = max(q.allowance, allowanceFactor*q.answered)
	if acked > 0 || IsRefusal(failure) { // a refusal is about one event, and the topic makes progress by parking it
		q.stuckSince, e.answeredAt = now, now
		if q.hold != nil && q.hold.probing {
			e.letGo(q)
			e.nextRound = now // other topics may have been held for the same cause
		}
	}
	if q.inFlight == 0 && failure == nil {
		q.stuckSince = time.Time{}
	}
	if failure != nil {
		q.failure = failure
	}
	switch {
	case errors.Is(failure, event.ErrTopicUnavailable):
		q.gone = true
	case failure != nil && !IsRefusal(failure):
		e.delay(q, now)
	case failure == nil && acked == 0:
		q.unsent = true // restart decides, because the batch with the cause may end later
	case acked > 0:
		q.failures = 0
	}
}

// delay makes a topic wait after a failure.
func (e *Engine) delay(q *topicQueue, now time.Time) {
	q.retryAt, q.delayed = now.Add(backoff.Jittered(q.failures, e.config.MinBackoff, e.config.MaxBackoff)), true
	q.failures++
}

// restart begins the next generation. Call it only when no batch is in flight, because only then is it certain which events were
// sent. Unsent events go first, in their original order. Refused events and their followers are parked.
func (e *Engine) restart(q *topicQueue, now time.Time) {
	q.generation = NextGeneration()
	q.dirty = false
	slices.SortFunc(q.failed, bySeq)
	q.ready = slices.Concat(q.failed, q.ready)
	q.failed = nil
	refused := false
	if !q.isHeld() { // in a held topic earlier events may have been set aside, so these must be set aside too
		refused = e.parkRefused(q)
		e.parkPaused(q)
	}
	if refused {
		q.makeWay()
	} else if q.unsent && !q.delayed {
		e.delay(q, now)
	}
	q.answered, q.unsent, q.delayed = 0, false, false
	switch {
	case q.hold != nil && q.hold.reason == holdPaused, q.hold != nil && !q.gone:
		e.holdTopic(q, q.hold.reason, q.failure, now)
	case q.gone:
		e.holdTopic(q, holdUnavailable, q.failure, now)
	}
}

// allowanceFactor is how many events may be in flight after a refusal, for each event that got an answer.
const allowanceFactor = 4

// makeWay keeps refused events from slowing the others. Each refusal wastes the work on all events in flight behind it, so the
// topic sends only a few times as many as got an answer. The allowance grows again with each acknowledgement.
//
// Events that were refused before go last. That keeps the order, because the events that must follow them are parked.
func (q *topicQueue) makeWay() {
	q.allowance = allowanceFactor * max(q.answered, 1)
	last := make([]*Item, 0, q.retries)
	q.ready = slices.DeleteFunc(q.ready, func(i *Item) bool {
		if i.wasRefused() {
			last = append(last, i)
		}
		return i.wasRefused()
	})
	q.ready = append(q.ready, last...)
}

// parkPaused parks the events of paused aggregates, after the batches before them have ended.
func (e *Engine) parkPaused(q *topicQueue) {
	if len(e.paused.Aggregates) == 0 {
		return
	}
	var paused []*Item
	q.ready = slices.DeleteFunc(q.ready, func(i *Item) bool {
		wait := i.keyed() && e.blocking(i) != nil
		if wait {
			paused = append(paused, i)
		}
		return wait
	})
	for _, i := range paused {
		e.place(i)
	}
}

// parkRefused parks refused events. A refusal counts only if all earlier events of the key were sent. Otherwise a
// later event would be parked in front of an earlier one. It reports whether a refusal counted.
func (e *Engine) parkRefused(q *topicQueue) (parked bool) {
	left := 0
	for _, i := range q.ready {
		if i.refused != nil {
			left++
		}
	}
	if left == 0 {
		return false
	}
	unsent := map[OrderKey]bool{}
	var waiting []*Item
	q.ready = slices.DeleteFunc(q.ready, func(i *Item) bool {
		refused := i.refused != nil
		if refused {
			left--
		}
		if i.keyed() {
			refused = refused && !unsent[i.orderKey()]
			if (i.Parked == nil || i.Parked.State != StateRetrying) && e.isBehind(i) {
				waiting = append(waiting, i)
				return true
			}
		}
		if refused {
			e.refuse(i)
			parked = true
			return true
		}
		i.refused = nil
		if left > 0 && i.keyed() {
			unsent[i.orderKey()] = true
		}
		return false
	})
	for _, i := range waiting {
		i.refused = nil
		e.place(i)
	}
	return parked
}

// gatheredReceipts is how many receipts are worth a statement at any time.
const gatheredReceipts = 1000

// ReceiptsCanWait reports whether nothing waits for the receipts of the acknowledged events: no parked key, guard, lane, discard
// or hand-over, and no read that needs their memory.
func (e *Engine) ReceiptsCanWait() bool {
	if e.limit >= 0 || len(e.discards) > 0 || len(e.Acked) >= gatheredReceipts ||
		e.Rows > e.config.MaxUnsettled/4 || e.Bytes > e.config.MaxUnsettledBytes/4 {
		return false
	}
	return !slices.ContainsFunc(e.Acked, func(i *Item) bool {
		return i.Parked != nil || i.Doubtful || i.Shard.leaving || i.Shard.guard != nil || i.Shard.laneOf(i.Topic) != i.Shard.Main
	})
}

// PlanSettle takes at most n acknowledged events. Either all of them have a parked row, or none has.
func (e *Engine) PlanSettle(n int) []*Item {
	n = min(n, len(e.Acked))
	for k := range n {
		if (e.Acked[k].Parked != nil) != (e.Acked[0].Parked != nil) {
			n = k
			break
		}
	}
	items := e.Acked[:n:n]
	e.Acked, e.settling = e.Acked[n:], items
	return items
}

// Settled records that receipts were written in the shards in mine. It forgets the events' other shards and returns them.
func (e *Engine) Settled(items []*Item, mine map[int16]bool) (lost []*Shard) {
	e.settling = nil
	for _, i := range items {
		s := i.Shard
		s.inFlight--
		switch {
		case s.gone:
			e.uncount(i)
		case !mine[s.Token.Shard]:
			lost = append(lost, s)
			e.uncount(i)
			e.Lose(s)
		default:
			e.forget(i)
			e.passedGuard(s)
			if i.Parked != nil {
				e.headSent(i)
			}
		}
	}
	e.passMarks()
	return lost
}

// Unsettle schedules receipts again after their write has failed or its answer was lost.
func (e *Engine) Unsettle(items []*Item) {
	e.settling = nil
	for _, i := range items {
		i.Doubtful = true
	}
	e.Acked = slices.Concat(slices.DeleteFunc(items, func(i *Item) bool {
		if i.Shard.gone {
			e.uncount(i)
		}
		return i.Shard.gone
	}), e.Acked)
}
