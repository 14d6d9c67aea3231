package chains

import (
	"sync"

	"github.com/millrace-go/millrace/internal/transport"
)

// chainKey groups the records that must be handled in order. Each record without a key has a chain of its own.
type chainKey struct {
	key     string
	keyless int64 // offset+1 of a record without a key, else 0
}

// chain holds the records of one key in order. At most one worker has its first record. The partition's mutex guards the rest.
type chain struct {
	partition *Partition
	key       chainKey
	records   []*pending
	refused   bool // a message was nacked, and is not yet on its way back

	// See delivery.go.
	aside      []*pending // in order, from the first that is not handled
	unanswered int        // of aside
	last       transport.Aside
	resting    bool // the chain waits for answers or records, outside the queues
}

// head returns the first record, and the message before it if that has stepped aside.
func (c *chain) head() (pending, transport.Aside) {
	c.partition.mu.Lock()
	defer c.partition.mu.Unlock()
	return *c.records[0], c.last
}

// AnyBehind implements transport.Queue.
func (c *chain) AnyBehind() bool {
	c.partition.mu.Lock()
	defer c.partition.mu.Unlock()
	return len(c.records) > 1
}

// Behind implements transport.Queue.
func (c *chain) Behind(most int) (waiting []transport.Waiting) {
	var contents []any
	c.partition.mu.Lock()
	for i := 1; i < len(c.records) && i <= most; i++ {
		contents = append(contents, c.records[i].record)
	}
	c.partition.mu.Unlock()
	for _, content := range contents { // outside the lock, because an id may need a hash of the payload
		waiting = append(waiting, c.partition.source.Peek(content))
	}
	return waiting
}

// chainQueue gives workers the chains whose first record is ready for delivery, in order of arrival.
type chainQueue struct {
	mu     sync.Mutex
	filled *sync.Cond
	chains []*chain
	closed bool
}

func newChainQueue() *chainQueue {
	q := &chainQueue{}
	q.filled = sync.NewCond(&q.mu)
	return q
}

func (q *chainQueue) push(c *chain) {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.chains = append(q.chains, c)
	q.filled.Signal()
}

// pop waits for a chain; false means closed.
func (q *chainQueue) pop() (*chain, bool) {
	q.mu.Lock()
	defer q.mu.Unlock()
	for len(q.chains) == 0 && !q.closed {
		q.filled.Wait()
	}
	if q.closed {
		return nil, false
	}
	c := q.chains[0]
	q.chains = q.chains[1:]
	return c, true
}

func (q *chainQueue) close() {
	q.mu.Lock()
	defer q.mu.Unlock()
	q.closed = true
	q.filled.Broadcast()
}
