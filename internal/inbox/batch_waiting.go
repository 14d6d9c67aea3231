package inbox

import (
	"math"
	"time"

	"github.com/millrace-go/millrace/internal/transport"
)

// This file decides when the waiting events of a Batch start a transaction. Under light load, an event should not wait at all.
// Under heavy load, the batches should be large. So an event starts at once while few transactions are open, and events gather only
// while many are.
//
// A consumer that keeps up gets its events in small bursts. Spread over all transactions, they would share almost nothing. So they gather
// too, as far as their effects are brief. A consumer that lags spreads its events, because it may have only a few busy keys.

const (
	// busyWait is how long an event waits for others while events with a transaction of their own keep the Batch busy.
	busyWait = 2 * time.Millisecond
	// fillWait is how long an event waits for a full batch while effects are quick. Afterwards a smaller batch may start, because
	// the open transactions may have met slow effects.
	fillWait = 10 * time.Millisecond
	// burstWait is how long an event that has just been fetched waits for the others of its burst.
	burstWait = 4 * time.Millisecond
	// burstWork is the expected time of the waiting effects, added up, at which a burst stops waiting.
	burstWork = 25 * time.Millisecond
	// justFetched is how long after its fetch an event counts as part of a burst.
	justFetched = 20 * time.Millisecond
	// untilOneEnds is the wait of events that cannot start before an open transaction has ended.
	untilOneEnds time.Duration = math.MaxInt64
)

// load is the state of a Batch at one moment.
type load struct {
	waiting int // the events that want to start
	running int // the open shared transactions
	sharing int // the events in those transactions
	single  int // the events in a transaction of their own

	size  int           // the most events in one transaction
	width int           // over how many transactions the events spread
	wait  time.Duration // BatchConfig.Wait
	burst int           // how many events may gather if they have just been fetched, and otherwise 0
	quick bool          // effects have lately been quick, so a small batch costs almost as much as a full one
}

// patience returns how long the oldest waiting event waits for more events, counted from its arrival.
//
// Waiting is often useless: if the next event has the same key, the subscriber delivers it only after this one. So the first three
// transactions start at once. A further one should be full, or have its even share of all events in progress. For example, if the
// width is 16, and 15 transactions have 450 events, the last one needs 30. Otherwise a backlog would split into many short
// transactions beside a few long ones.
func (l load) patience() time.Duration {
	const few = transport.MinBatchesAtOnce
	open := l.running + l.single
	full := l.waiting >= l.size
	hasShare := open < l.width && l.waiting*l.width >= l.sharing+l.single+l.waiting

	switch {
	case l.wait > 0 && l.running >= l.width:
		return untilOneEnds
	case l.wait > 0 && !full: // the user has asked that events wait for a full batch
		return l.wait
	case l.wait > 0, open < few: // that batch is full, or the load is light
		return 0
	case full && (open < l.width || l.running < few):
		return 0
	case hasShare && !l.quick && l.waiting < l.burst:
		return burstWait
	case hasShare && !l.quick: // slow effects gain little from a full batch
		return 0
	case l.running < few: // slow events in transactions of their own must not stop all others
		return busyWait
	case hasShare:
		return fillWait
	}
	return untilOneEnds
}
