package keyqueue

// This file has two lists. A queue holds the unhandled records of one key. A readyList holds the queues that wait for a worker. A queue
// is either in a ready list or with one worker, never both, so the records of a key are delivered in order.

import (
	"sync"
	"time"

	"github.com/millrace-go/millrace/internal/transport"
)

// queueKey groups the records that must be handled in order. Each record without a key has a queue of its own.
type queueKey struct {
	key     string
	keyless int64 // offset+1 of a record without a key, else 0
}

// queue holds the records of one key in order. At most one worker has its first record. The partition's mutex guards the rest.
type queue struct {
	partition *Partition
	key       queueKey
	records   []*pending
	refused   bool          // a message was nacked, and its redelivery is not scheduled yet
	wait      time.Duration // how long the Unmarshaler wants the redelivery to wait, or 0
	// undecodedID is the id under which Config.Undecoded knows the first record, while its Unmarshaler asks to wait.
	undecodedID string

	unavailable bool // see Partition.setUnavailable

	// A message can "step aside": the consumer asks for the key's next message before it acks this one, to store both with one
	// statement. These fields track such messages. delivery.go has the details.
	aside      []*pending      // their records in order, from the first unhandled one on
	unanswered int             // how many of them have no ack or nack yet
	last       transport.Aside // the latest of these messages, or nil
	resting    bool            // the queue is in no ready list: it waits for these messages to be answered, or for new records
}

// head returns the queue's first record, and the key's latest message that has stepped aside, or nil.
func (q *queue) head() (pending, transport.Aside) {
	q.partition.mu.Lock()
	defer q.partition.mu.Unlock()
	return *q.records[0], q.last
}

// MayFollow reports whether another record waits behind the first, or can still be fetched. It implements transport.Queue.
func (q *queue) MayFollow() bool {
	q.partition.mu.Lock()
	defer q.partition.mu.Unlock()
	return len(q.records) > 1 || !q.partition.full && !q.partition.stopped
}

// Behind describes the records that wait behind the first, up to the given number. It implements transport.Queue.
func (q *queue) Behind(most int) (waiting []transport.Waiting) {
	var contents []any
	q.partition.mu.Lock()
	for i := 1; i < len(q.records) && i <= most; i++ {
		contents = append(contents, q.records[i].record)
	}
	q.partition.mu.Unlock()
	for _, content := range contents { // outside the lock, because an id may need a hash of the payload
		waiting = append(waiting, q.partition.source.Peek(content))
	}
	return waiting
}

// readyList gives workers the queues whose first record is ready for delivery, in order of arrival.
type readyList struct {
	mu     sync.Mutex
	filled *sync.Cond
	queues []*queue
	closed bool
}

func newReadyList() *readyList {
	l := &readyList{}
	l.filled = sync.NewCond(&l.mu)
	return l
}

func (l *readyList) push(q *queue) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.queues = append(l.queues, q)
	l.filled.Signal()
}

// pop waits for a queue; false means closed.
func (l *readyList) pop() (*queue, bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	for len(l.queues) == 0 && !l.closed {
		l.filled.Wait()
	}
	if l.closed {
		return nil, false
	}
	q := l.queues[0]
	l.queues = l.queues[1:]
	return q, true
}

func (l *readyList) close() {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.closed = true
	l.filled.Broadcast()
}
