package inbox

import (
	"context"
	"database/sql"
	"sync"
	"sync/atomic"
	"time"
)

// replayMark is in the Claim of each message that a Subscriber emits. It connects the worker that has emitted the message with
// the event's transaction, which runs somewhere below the router.
type replayMark struct {
	Replayed

	// keepClaim uses these fields to renew the event's claim.
	claimLength time.Duration
	renewed     atomic.Pointer[time.Time] // when the claim was made or last renewed

	// The worker sets these fields for the transaction.
	followerClaim time.Duration // for how long to claim the follower; with 0, the transaction only makes it due
	keyRunBegan   sql.NullTime  // when the first event of the key's run was claimed, by the database's clock; null for that event

	// Through these fields, the transaction hands the follower to the worker.
	mu        sync.Mutex
	answered  bool        // the worker has stopped waiting, and takes no follower any more
	follower  *claimedRow // nil unless the transaction has claimed one
	committed bool        // the transaction has certainly committed, and with it the follower's claim
}

// markOf returns the mark of an event's message, or nil if ctx does not come from that message. A handler can pass its own context
// to the inbox for another event, so the mark must name the same event and claim.
func markOf(ctx context.Context, e Event) *replayMark {
	m := ClaimOf(ctx).mark
	if m == nil {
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

// age returns the time since the claim was made, or since the last try to renew it.
func (m *replayMark) age() time.Duration { return time.Since(*m.renewed.Load()) }
