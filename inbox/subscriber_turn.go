package inbox

// The transaction of a parked event also claims the event's follower (take.sql), and the same worker continues with it. A follower so
// needs no more round trips than an event from the topic. Such a run of one key is a turn.

import (
	"context"
	"database/sql"
	"sync"
	"sync/atomic"
	"time"

	"github.com/millrace-go/millrace/internal/consumer/pause"
)

const (
	// turnTime ends each turn. Within a turn, a key's events are looked up behind the previous one, which skips the dead index entries
	// of finished events. So an event that is replayed into an earlier place waits for the next turn, and so do
	// the events that arrive after it.
	turnTime = time.Second
	// turnEvents ends a turn while other due events wait for a worker.
	turnEvents = 16
)

// replayMark is the mark in the context of a Subscriber's message. Through it, the event's transaction hands its follower to the worker.
type replayMark struct {
	Replayed

	length  time.Duration // of its claim
	renewed atomic.Pointer[time.Time]

	followerClaim time.Duration // for the follower; with 0, the transaction only makes it due
	turnBegan     sql.NullTime  // when the turn began, by the database's clock; not valid for its first event

	mu        sync.Mutex
	answered  bool
	follower  *claimedRow
	committed bool // the follower's claim is certain
}

// markOf returns the mark of an event's message. It returns nil if ctx does not come from that message.
func markOf(ctx context.Context, e Event) *replayMark {
	if m, ok := ctx.Value(replayedKey{}).(*replayMark); ok && m.Consumer == e.Consumer && m.EventID == e.ID && m.Claim == e.Claim {
		return m
	}
	return nil
}

// handOver gives a follower to the worker. It returns false if the message has its answer already.
func (m *replayMark) handOver(follower *claimedRow, committed bool) bool {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.follower, m.committed = follower, committed
	return !m.answered
}

// end returns the follower that was handed over, or nil.
func (m *replayMark) end() (follower *claimedRow, committed bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	m.answered = true
	return m.follower, m.committed
}

// takeTurn emits an event and then its followers. It returns the answer to the last message.
func (s *parkedSubscription) takeTurn(ctx, handling context.Context, cutOff func(), e claimed, claimedAt time.Time) answer {
	began := time.Now()
	for n := 1; ; n++ {
		// Slices take only events that were never claimed.
		if s.taker == nil && time.Since(began) < turnTime && (n < turnEvents || !s.crowded.Load()) {
			e.mark.followerClaim = s.config.ClaimTime
		}
		e.mark.turnBegan = sql.NullTime{Time: claimedAt, Valid: n > 1}
		a := s.emit(ctx, cutOff, e)
		follower, committed := e.mark.end()
		if follower == nil {
			return a
		}
		// If the follower cannot be read, the claim that gets it next reports that.
		next, err := s.messageOf(handling, follower)
		if err != nil || !committed || pause.Of(s.store.db, s.store.schema).Has(s.config.Consumer) {
			a.follower = follower
			return a
		}
		s.working.add(next.id)
		s.working.remove(e.id)
		e = next
	}
}
