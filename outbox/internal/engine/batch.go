package engine

import (
	"cmp"
	"context"
	"fmt"
	"math"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/millrace-go/millrace/event"
)

// Batch is a list of events for one topic that the publisher gets together. It collects a verdict for each event.
type Batch struct {
	Topic      string
	Generation uint64
	Number     uint64
	turns      *turnstile
	heard      *atomic.Bool // the topic's
	Items      []*Item
	Alone      bool  // a guard allows only one event at a time
	Suspect    bool  // record its only event as the shard's suspect before sending it
	Partitions int32 // the topic's confirmed number; 0 = unknown

	left atomic.Bool // Leave has been called

	mu       sync.Mutex
	ended    bool
	Verdicts []verdict
}

// verdict is the publisher's answer for one event.
type verdict struct {
	reported bool
	receipt  event.Receipt
	Err      error
	At       time.Time
}

// errNoVerdict is the verdict on an event whose batch ended without a report for it.
var errNoVerdict = fmt.Errorf("the carrier message ended without a verdict on the event: %w", event.ErrNotAttempted)

// Len returns the number of events.
func (b *Batch) Len() int { return len(b.Items) }

// Wait blocks until every earlier batch of the topic has called Leave or has ended. It returns event.ErrNotAttempted if a batch of
// this generation has never reached the publisher, as during a shutdown. This batch could overtake that one.
func (b *Batch) Wait(ctx context.Context) error {
	if err := b.turns.wait(ctx, b.Number); err != nil {
		return err
	}
	if b.turns.dropped.Load() == b.Generation {
		return event.ErrNotAttempted
	}
	return nil
}

// Leave lets the next batch of the topic continue.
func (b *Batch) Leave() {
	b.left.Store(true)
	b.turns.leave(b.Number)
}

// Report records the verdict on the i-th event. Only the first report counts. It is safe for concurrent use.
func (b *Batch) Report(i int, receipt event.Receipt, err error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if !b.ended && !b.Verdicts[i].reported {
		b.Verdicts[i] = verdict{reported: true, receipt: receipt, Err: err, At: time.Now()}
		b.heard.Store(true)
	}
}

// Reported says whether the first event has a verdict.
func (b *Batch) Reported() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.Verdicts[0].reported
}

// end stops accepting reports. An event without a verdict counts as not attempted.
func (b *Batch) end() []verdict {
	if !b.left.Load() && !b.Reported() {
		b.turns.dropped.Store(b.Generation)
	}
	b.Leave()
	b.mu.Lock()
	defer b.mu.Unlock()
	b.ended = true
	for i := range b.Verdicts {
		if !b.Verdicts[i].reported {
			b.Verdicts[i].Err = errNoVerdict
		}
	}
	return b.Verdicts
}

// turnstile lets batches pass in the order of their numbers.
type turnstile struct {
	dropped atomic.Uint64 // the last generation with a batch that the publisher never saw

	mu     sync.Mutex
	next   uint64
	left   map[uint64]bool
	change chan struct{}
}

func newTurnstile() *turnstile {
	return &turnstile{left: map[uint64]bool{}, change: make(chan struct{})}
}

func (t *turnstile) wait(ctx context.Context, number uint64) error {
	for {
		t.mu.Lock()
		next, change := t.next, t.change
		t.mu.Unlock()
		if number <= next {
			return nil
		}
		select {
		case <-change:
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

func (t *turnstile) leave(number uint64) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if number < t.next {
		return
	}
	t.left[number] = true
	for t.left[t.next] {
		delete(t.left, t.next)
		t.next++
	}
	close(t.change)
	t.change = make(chan struct{})
}

// topicQueue holds the unacknowledged events of one topic. Topics compete only for memory.
type topicQueue struct {
	topic    string
	ready    []*Item // in the order they were handed out
	failed   []*Item // wait for the batches in flight to end, then go first
	inFlight int     // batches
	sending  Room    // events in them
	rows     int     // events in memory, also those in flight or without a receipt
	bytes    int64
	retries  int  // events in memory that were refused before
	listed   bool // it is in Engine.order

	allowance int  // most events in flight: see makeWay
	answered  int  // events of this generation that were acknowledged or refused
	unsent    bool // a whole batch of this generation was not attempted
	delayed   bool // a failure in this generation has set retryAt

	doubt       doubt
	acks        uint64
	blamedAlone bool // an event was parked on the evidence of other topics; only one may be, because the whole topic may be failing
	discards    int  // requests of operators; no batch starts until they are carried out

	generation uint64
	nextBatch  uint64
	turns      *turnstile
	dirty      bool // an event was not sent, so no batch starts until all batches in flight have ended
	failures   int  // in a row
	retryAt    time.Time
	stuckSince time.Time   // since when events have been sent without an acknowledgement
	heard      atomic.Bool // an event got its verdict since lastHeard last looked
	heardAt    time.Time   // when lastHeard last saw that
	busySince  time.Time   // since when it has had batches in flight
	failure    error       // the last one
	gone       bool        // the last failure said that the whole topic is unavailable
	hold       *hold
	lanes      []*lane // its own lanes, which take turns in this order
	opened     bool    // it is in holding.open
}

// generations is one counter for the whole process, because publishers outlive sessions and relays may share them.
var generations atomic.Uint64

// NextGeneration returns a generation that is higher than all earlier ones of this process.
func NextGeneration() uint64 { return generations.Add(1) }

func newTopicQueue(topic string) *topicQueue {
	return &topicQueue{topic: topic, turns: newTurnstile(), generation: NextGeneration(), allowance: math.MaxInt32}
}

// next takes the events of the next batch, at most n, or none if the topic has to wait. It counts them as in flight, and keeps the
// bytes in flight within maxBytes. A larger event is sent alone.
func (q *topicQueue) next(now time.Time, n int, maxBytes int64) []*Item {
	if q.waits(now) {
		return nil
	}
	q.retryAt = time.Time{} // a past time would wake the loop constantly while the topic is at its limit
	n = min(n, len(q.ready))
	for k, i := range q.ready[:n] {
		if q.sending.Rows > 0 && q.sending.Bytes+i.Size > maxBytes {
			n = k
			break
		}
		q.sending = Room{q.sending.Rows + 1, q.sending.Bytes + i.Size}
	}
	return takeFirst(&q.ready, n)
}

// takeFirst removes the first n elements of a list, and returns them. The list's array must forget them, or each topic would keep its
// sent events in memory, beyond the relay's limit.
func takeFirst[T any](list *[]T, n int) []T {
	first := slices.Clone((*list)[:n])
	clear((*list)[:n])
	*list = (*list)[n:]
	return first
}

// waits reports whether the topic may not start a batch now.
func (q *topicQueue) waits(now time.Time) bool {
	return q.dirty || q.isHeld() || q.discards > 0 || now.Before(q.retryAt)
}

// lastHeard returns when the topic last got a verdict.
func (q *topicQueue) lastHeard(now time.Time) time.Time {
	if q.heard.Swap(false) {
		q.heardAt = now
	}
	return q.heardAt
}

// hasBefore reports whether an earlier event of the same key waits to be sent.
func (q *topicQueue) hasBefore(i *Item) bool {
	before := func(other *Item) bool { return other.seq < i.seq && other.orderKey() == i.orderKey() }
	return slices.ContainsFunc(q.failed, before) || slices.ContainsFunc(q.ready, before)
}

// wakeAt returns when the topic's backoff ends, or the zero time if the topic is not waiting for that.
func (q *topicQueue) wakeAt() time.Time {
	if q.dirty || q.isHeld() || q.discards > 0 || len(q.ready) == 0 {
		return time.Time{}
	}
	return q.retryAt
}

// filter removes the waiting events for which drop returns true.
func (q *topicQueue) filter(drop func(*Item) bool) {
	q.failed = slices.DeleteFunc(q.failed, drop)
	q.ready = slices.DeleteFunc(q.ready, drop)
}

func bySeq(a, b *Item) int { return cmp.Compare(a.seq, b.seq) }
