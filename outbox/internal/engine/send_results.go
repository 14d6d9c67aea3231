package engine

import (
	"errors"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

// BatchEnded applies the publisher's verdict on each event of a batch, and returns the first failure. An event that the publisher
// has not attempted does not count as a failure.
//
// An acknowledged event then waits in Acked for its receipt to be written (receipts.go). Any other event waits until all batches of
// its topic have ended. restart then queues it again, or parks it if the broker has refused it (restart_topic.go).
func (e *Engine) BatchEnded(b *Batch, now time.Time) (failure error) {
	q := e.topics[b.Topic]
	e.inFlight--
	q.inFlight--
	acked := 0
	for n, v := range b.end() {
		i := b.Items[n]
		q.sending.Rows--
		q.sending.Bytes -= i.Size
		i.Shard.inFlight--
		v.Err = e.weigh(q, i, v.Err) // an event that keeps failing without a known cause can count as refused
		if !errors.Is(v.Err, event.ErrNotAttempted) {
			i.Attempts++
			if failure == nil {
				failure = v.Err
			}
		}
		if v.Err != nil {
			q.dirty = true
		}
		if i.Shard.gone { // this relay has lost the shard, so it may not store a result
			e.uncount(i)
			continue
		}
		if v.Err == nil {
			i.Receipt = v.receipt
			i.Shard.inFlight++ // the shard is not given back until the receipt is written
			e.Acked = append(e.Acked, i)
			acked++
			continue
		}
		if IsRefusal(v.Err) {
			i.refused = v.Err
			q.answered++
		}
		if i.Shard.leaving { // the shard's next owner reads the event again
			e.uncount(i)
			continue
		}
		q.failed = append(q.failed, i)
	}
	e.noteProgress(q, acked, failure, now)
	e.noteFailure(q, acked, failure, now)
	if q.inFlight == 0 && q.dirty {
		e.restart(q, now)
	}
	return failure
}

// noteProgress records whether a batch has shown that its topic works. acked is the number of acknowledged events, and failure is
// the batch's first failure.
func (e *Engine) noteProgress(q *topicQueue, acked int, failure error, now time.Time) {
	// Each answer lets the topic have more events in flight again: see makeWay.
	q.answered = min(q.answered+acked, e.config.MaxUnsettled)
	q.allowance = max(q.allowance, allowanceFactor*q.answered)

	// A refusal is progress too: it concerns only one event, and the topic continues once that event is parked.
	if acked > 0 || IsRefusal(failure) {
		q.stuckSince = now
		e.answeredAt = now
		if q.hold != nil && q.hold.probing { // the probe of a held topic has succeeded
			e.letGo(q)
			e.nextRound = now // other topics may have been held for the same cause, so probe them now
		}
	}
	if q.inFlight == 0 && failure == nil { // the topic waits for no answer
		q.stuckSince = time.Time{}
	}
}

// noteFailure records a batch's first failure, which may be nil, and decides whether the topic must pause.
func (e *Engine) noteFailure(q *topicQueue, acked int, failure error, now time.Time) {
	if failure != nil {
		q.failure = failure
	}
	switch {
	case errors.Is(failure, event.ErrTopicUnavailable):
		q.gone = true // restart holds the topic
	case failure != nil && !IsRefusal(failure):
		e.delay(q, now)
	case failure == nil && acked == 0:
		// The publisher has attempted nothing, usually because another batch has failed. That batch may end later than this one, so
		// restart decides about the pause.
		q.unsent = true
	case acked > 0:
		q.failures = 0
	}
}

// delay makes a topic pause before its next batch. The pause grows with the number of failures in a row.
func (e *Engine) delay(q *topicQueue, now time.Time) {
	longest := e.config.MaxBackoff
	if e.config.MaxBackoffAfter != nil {
		longest = e.config.MaxBackoffAfter(q.failure)
	}
	pause := backoff.Jittered(q.failures, e.config.MinBackoff, longest)
	q.retryAt = now.Add(pause)
	q.delayed = true
	q.failures++
}
