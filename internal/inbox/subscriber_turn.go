package inbox

// When a key has a long backlog, a separate claim for each of its events would be slow. So the transaction of a parked event also
// claims the key's next event, its follower (once_parked.go), and the same worker continues with it. A follower then needs no more
// round trips than an event from the topic. The events that a worker delivers in this way are one turn.

import (
	"context"
	"database/sql"
	"sync"
	"sync/atomic"
	"time"
)

const (
	// turnTime is the longest time of a turn. Within a turn, take.sql searches for the follower only behind the previous event, to
	// skip the dead index entries of finished events. That search misses an event that an operator replays into an earlier place. Such
	// an event waits for the next turn, together with all events that arrive after it, and turnTime keeps that wait short.
	turnTime = time.Second
	// turnEvents is the most events of a turn while other due events wait for a worker. Otherwise a key with a long backlog would
	// delay them.
	turnEvents = 16
)

// replayMark is in the context of each message that a Subscriber emits. It connects the worker that has emitted the message with
// the event's transaction, which runs somewhere below the router.
type replayMark struct {
	Replayed

	// keepClaim uses these fields to renew the event's claim.
	claimLength time.Duration
	renewed     atomic.Pointer[time.Time] // when the claim was made or last renewed

	// The worker sets these fields for the transaction.
	followerClaim time.Duration // for how long to claim the follower; with 0, the transaction only makes it due
	turnBegan     sql.NullTime  // when the turn's first event was claimed, by the database's clock; null for that event

	// Through these fields, the transaction hands the follower to the worker.
	mu        sync.Mutex
	answered  bool        // the worker has stopped waiting, and takes no follower any more
	follower  *claimedRow // nil unless the transaction has claimed one
	committed bool        // the transaction has certainly committed, and with it the follower's claim
}

// markOf returns the mark of an event's message, or nil if ctx does not come from that message. A handler can pass its own context
// to the inbox for another event, so the mark must name the same event and claim.
func markOf(ctx context.Context, e Event) *replayMark {
	m, ok := ctx.Value(replayedKey{}).(*replayMark)
	if !ok {
		return nil
	}
	sameEvent := m.Consumer == e.Consumer && m.EventID == e.ID
	if !sameEvent || m.Claim != e.Claim {
		return nil
	}
	return m
}

// handOver gives a follower to the worker. It returns false if the worker has stopped waiting. The caller must then end the claim.
func (m *replayMark) handOver(follower *claimedRow, committed bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.follower, m.committed = follower, committed
	return !m.answered
}

// end notes that the worker has stopped waiting for the message. It returns the follower that was handed over until then, or nil.
func (m *replayMark) end() (follower *claimedRow, committed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.answered = true
	return m.follower, m.committed
}

// runTurn emits an event and then its followers, and returns the answer to the last message. claimedAt is when the first event was
// claimed, by the database's clock.
//
// ctx ends at a shutdown. handling is the context of the messages, which outlives ctx, and cutOff cancels handling.
func (s *parkedSubscription) runTurn(ctx, handling context.Context, cutOff func(), e claimed, claimedAt time.Time) answer {
	began := time.Now()
	for n := 1; ; n++ {
		if s.mayClaimFollower(n, began) {
			e.mark.followerClaim = s.config.ClaimTime
		}
		e.mark.turnBegan = sql.NullTime{Time: claimedAt, Valid: n > 1}
		a := s.emit(ctx, cutOff, e)
		follower, committed := e.mark.end()
		if follower == nil {
			return a
		}
		next, err := s.messageOf(handling, follower)
		usable := err == nil && committed // the error can be dropped, because the follower's next claim meets and reports it
		if !usable || s.consumerPaused() {
			a.follower = follower // the subscription's loop ends its claim
			return a
		}
		s.working.add(next.id) // the subscription's claims leave out the event that this worker has
		s.working.remove(e.id)
		e = next
	}
}

// mayClaimFollower reports whether a turn that began at the given time may continue after its nth event.
func (s *parkedSubscription) mayClaimFollower(n int, began time.Time) bool {
	if s.takesSlices() { // the followers should come in a slice, which takes only events that were never claimed
		return false
	}
	hasTime := time.Since(began) < turnTime
	othersWait := s.crowded.Load() // the subscription's loop sets it while more events may be due than there are workers
	delaysOthers := n >= turnEvents && othersWait
	return hasTime && !delaysOthers
}
