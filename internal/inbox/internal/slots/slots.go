// Package slots shares a limited number of transactions fairly among consumers.
//
// A free slot goes to the waiting consumer that holds the fewest. The last free slot is kept for the consumers that hold none, so
// a slow consumer cannot take them all. A lone consumer may. Retries and batches each take at most transport.Share of the slots.
// A consumer's first retry and first three batches are exempt. Parked events count as retries. With Batch, each later attempt counts too.
package slots

import (
	"context"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/millrace-go/millrace/internal/transport"
)

// Pool has the slots of one sql.DB. It never forgets a consumer. The zero value is ready for concurrent use.
type Pool struct {
	mu           sync.Mutex
	consumers    []*consumer
	unnamed      int // handlers that have not named their consumer
	replaying    int // running subscriptions to parked events
	limit, held  int
	used         [uses]int // held slots
	alone        bool      // the held slot was the only one; see take
	arrived      uint64    // orders the waiters
	reduced      int       // the number of slots until reducedUntil
	reducedUntil time.Time
}

type consumer struct {
	name    string
	held    int
	used    [uses]int
	waiting []*waiter
}

type waiter struct {
	number  uint64
	use     Use
	of      int // set before granted is closed
	granted chan struct{}
}

// Use says what a slot is for.
type Use int

// The uses of a slot.
const (
	Ordinary Use = iota
	Retry        // an event that has waited in the inbox, or has failed under Batch
	Batched      // new events of a consumer with Batch, together or alone
	uses
)

// Slot is the permission to run one transaction.
type Slot struct {
	// Of is how many slots there were.
	Of int

	pool     *Pool
	consumer *consumer
	use      Use
}

// Acquire waits for one of limit slots until ctx ends. The latest limit applies to all waiters.
func (p *Pool) Acquire(ctx context.Context, name string, use Use, limit int) (Slot, error) {
	if err := ctx.Err(); err != nil {
		return Slot{}, err
	}
	p.mu.Lock()
	c := p.named(name)
	p.limit = limit
	p.grant() // after this, no waiter may take a slot, so this call overtakes nobody
	if size := p.size(); p.admits(c, size) && p.fits(c, use, size) {
		p.take(c, use, size)
		p.mu.Unlock()
		return Slot{size, p, c, use}, nil
	}
	p.arrived++
	w := &waiter{number: p.arrived, use: use, granted: make(chan struct{})}
	c.waiting = append(c.waiting, w)
	p.mu.Unlock()

	select {
	case <-w.granted:
		return Slot{w.of, p, c, use}, nil
	case <-ctx.Done():
	}
	p.mu.Lock()
	defer p.mu.Unlock()
	if i := slices.Index(c.waiting, w); i >= 0 {
		c.waiting = slices.Delete(c.waiting, i, i+1)
	} else {
		p.free(c, use)
	}
	return Slot{}, ctx.Err()
}

// Release frees the slot. Call it once.
func (s Slot) Release() {
	s.pool.mu.Lock()
	defer s.pool.mu.Unlock()
	s.pool.free(s.consumer, s.use)
}

// Reduce lowers the number of slots for a while, after handlers have starved each other of connections. It never weakens a reduction that is in force.
func (p *Pool) Reduce(slots int, until time.Time) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if time.Now().Before(p.reducedUntil) {
		slots = min(slots, p.reduced)
	}
	p.reduced = slots
	if until.After(p.reducedUntil) {
		p.reducedUntil = until
	}
}

// Handler counts as an idle consumer until it has a name. Middleware often learns the name only from the first event.
type Handler struct {
	pool    *Pool
	counted atomic.Bool
}

// AddHandler counts a handler that has had no event.
func (p *Pool) AddHandler() *Handler {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.unnamed++
	h := &Handler{pool: p}
	h.counted.Store(true)
	return h
}

// Name says which consumer the handler belongs to. Only the first call counts.
func (h *Handler) Name(consumer string) {
	if !h.counted.Load() {
		return
	}
	h.pool.mu.Lock()
	h.pool.named(consumer) // first, or another consumer could take the last slot in between
	h.pool.mu.Unlock()
	h.Remove()
}

// Remove stops counting a handler that has no name.
func (h *Handler) Remove() {
	if !h.counted.Swap(false) {
		return
	}
	h.pool.mu.Lock()
	defer h.pool.mu.Unlock()
	h.pool.unnamed--
	h.pool.grant()
}

// AddReplays counts the consumer of a subscription to parked events. Until you call remove, one Handler without a name is taken
// for that subscription's handler, and not for another consumer.
func (p *Pool) AddReplays(consumer string) (remove func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.named(consumer)
	p.replaying++
	p.grant()
	return func() {
		p.mu.Lock()
		defer p.mu.Unlock()
		p.replaying--
	}
}

func (p *Pool) named(name string) *consumer {
	for _, c := range p.consumers {
		if c.name == name {
			return c
		}
	}
	c := &consumer{name: name}
	p.consumers = append(p.consumers, c)
	return c
}

func (p *Pool) size() int {
	if time.Now().Before(p.reducedUntil) {
		return min(p.limit, p.reduced)
	}
	return p.limit
}

// admits reports whether the consumer may take a slot. If it may not, no consumer that holds more may either.
func (p *Pool) admits(c *consumer, size int) bool {
	switch free := size - p.held; {
	case free < 1 || p.alone:
		return false
	case free > 1 || c.held == 0:
		return true
	}
	// The last slot is kept for a consumer that holds none. A handler without a name may be of such a consumer.
	mayHaveUnknownConsumer := p.unnamed > p.replaying
	return !mayHaveUnknownConsumer && !slices.ContainsFunc(p.consumers, func(other *consumer) bool { return other.held == 0 })
}

// assured is how many slots a consumer may have for a use whatever the others hold, because their transactions may hang.
var assured = [uses]int{Retry: 1, Batched: transport.MinBatchesAtOnce}

// fits reports whether one more transaction keeps its use within its share.
func (p *Pool) fits(c *consumer, use Use, size int) bool {
	const smallestShare = 2          // with less, backlogs would hardly end in a tiny pool
	left := min(len(p.consumers), 2) // one slot for other uses, and one for other consumers if there are any
	share := max(min(transport.Share(size), size-left), smallestShare)
	return use == Ordinary || p.used[use] < share || c.used[use] < assured[use]
}

// take keeps a sole slot the only one until it is freed, even if a reduction ends. Its handler's timeout counts as an attempt, so no
// other handler may compete with it for connections.
func (p *Pool) take(c *consumer, use Use, size int) {
	p.count(c, use, 1)
	p.alone = size == 1
}

func (p *Pool) free(c *consumer, use Use) {
	p.count(c, use, -1)
	p.alone = false
	p.grant()
}

func (p *Pool) count(c *consumer, use Use, slots int) {
	c.held += slots
	p.held += slots
	c.used[use] += slots
	p.used[use] += slots
}

// grant gives free slots to waiters.
func (p *Pool) grant() {
	size := p.size()
	for c, i := p.next(size); c != nil && p.admits(c, size); c, i = p.next(size) {
		w := c.waiting[i]
		c.waiting = slices.Delete(c.waiting, i, i+1)
		p.take(c, w.use, size)
		w.of = size
		close(w.granted)
	}
}

// next returns the waiting consumer that holds the fewest slots, or nil, and the place of its first waiter that fits. Among equals, it
// is the one that has waited longest.
func (p *Pool) next(size int) (next *consumer, place int) {
	for _, c := range p.consumers {
		i := slices.IndexFunc(c.waiting, func(w *waiter) bool { return p.fits(c, w.use, size) })
		if i < 0 {
			continue
		}
		if next == nil || c.held < next.held || c.held == next.held && c.waiting[i].number < next.waiting[place].number {
			next, place = c, i
		}
	}
	return next, place
}
