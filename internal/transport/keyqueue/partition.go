package keyqueue

import (
	"context"
	"iter"
	"sync"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/transport"
)

// Partition is the work of this process on an ordered list of records, from its first record until it is handed over or lost.
type Partition struct {
	workers  *Workers
	number   int32
	source   Source
	ctx      context.Context //nolint:containedctx // only used as the parent of the messages' contexts
	cancel   context.CancelFunc
	ending   <-chan struct{} // closed: the subscription ends
	stopping chan struct{}   // closed: no more messages are delivered
	gone     chan struct{}   // closed: acks and nacks are ignored

	mu      sync.Mutex
	stopped bool
	dropped bool
	active  int           // messages that a worker has, or that have stepped aside
	idle    chan struct{} // closed after stop, once no message is active
	queues  map[queueKey]*queue
	prefix  []*pending // in offset order, from the first that is not handled
	open    int        // number of unhandled records in prefix
	bytes   int64      // size of the unhandled records
	full    bool
	unpause func() // nil unless it is paused
	stock   stock
	window  window
	listed  int      // queues in the workers' ready list of messages
	standby []*queue // ready queues that wait for a place there

	lastAside transport.Aside // nil once it was hurried
	crowding  crowding
}

// pending is a record that is not committed.
type pending struct {
	Position
	record  any // Record.Content, nil once handled
	size    int64
	since   time.Time // its timestamp, or when it was read
	fetched time.Time
	alone   bool // a slice has left it, so it is delivered as a message
}

// NewPartition returns a partition whose messages carry the values of ctx. End it with Release, or with Drop.
func (w *Workers) NewPartition(ctx context.Context, number int32, source Source) *Partition {
	if w.config.AllPartitions {
		w.serve(number)
	}
	p := &Partition{
		workers:  w,
		number:   number,
		source:   source,
		stopping: make(chan struct{}),
		gone:     make(chan struct{}),
		idle:     make(chan struct{}),
		queues:   map[queueKey]*queue{},
	}
	// When ctx ends, no more messages are delivered. Running handlers keep their contexts until CloseTimeout ends.
	p.ending = ctx.Done()
	p.ctx, p.cancel = context.WithCancel(event.ContextWithStopping(context.WithoutCancel(ctx), p.stopping))
	return p
}

// Number returns the number that NewPartition was given.
func (p *Partition) Number() int32 { return p.number }

// Add appends fetched records to the queues of their keys.
func (p *Partition) Add(records iter.Seq[Record]) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	for record := range records {
		r := &pending{Position: record.Position, record: record.Content, size: record.Size, since: record.Time, fetched: now}
		p.prefix = append(p.prefix, r)
		if r.handled() {
			continue
		}
		if record.Time.UnixMilli() <= 0 {
			r.since = now
		}
		if p.open++; p.open == 1 {
			p.workers.config.TopicPermit.Moved(true)
		}
		p.bytes += r.size
		key := p.queueKey(record)
		if q, busy := p.queues[key]; busy {
			if q.records = append(q.records, r); q.resting {
				p.proceed(q)
			}
			continue
		}
		q := &queue{partition: p, key: key, records: []*pending{r}}
		p.queues[key] = q
		p.workers.schedule(q)
	}
	p.advance()
	p.stock.added, p.stock.open = now, p.open
	p.full = p.full || p.lacksRoom()
	p.watchCrowding()
	p.hurry()
}

func (p *Partition) queueKey(record Record) queueKey {
	switch {
	case p.workers.config.Parallelism == 1, p.workers.config.WholePartitions:
		return queueKey{}
	case record.Key == nil:
		return queueKey{keyless: record.Offset + 1}
	default:
		return queueKey{key: string(record.Key)}
	}
}

// IsFull reports whether the partition is full but not paused yet.
func (p *Partition) IsFull() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.full && p.unpause == nil
}

// Pause calls pause if the partition is full, and then resume once it has room or is dropped. Neither may call the partition.
func (p *Partition) Pause(pause, resume func()) {
	p.mu.Lock()
	defer p.mu.Unlock()
	if !p.full || p.dropped {
		return
	}
	if p.stock.fit(p.open, p.workers.config.ResumeDelay); p.hasRoom() {
		p.resume()
		return
	}
	p.unpause = resume
	pause()
}

func (p *Partition) resume() {
	if p.unpause != nil {
		p.unpause()
	}
	p.full, p.unpause = false, nil
	p.watchCrowding()
	p.workers.Wake()
}

// begin reports whether a message may still be delivered. If so, it counts the message as active.
func (p *Partition) begin() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	select {
	case <-p.ending:
		return false
	default:
	}
	if p.stopped {
		return false
	}
	p.active++
	return true
}

// end records the outcome for the first record of a queue.
func (p *Partition) end(q *queue, verdict outcome) {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.deactivate()
	if p.dropped {
		return
	}
	switch verdict {
	case handled:
		p.shift(q)
		p.proceed(q)
		p.progress(1)
	case refused:
		q.refused = true
		p.proceed(q)
	case undelivered:
	}
}

// deactivate undoes begin. The caller holds the mutex.
func (p *Partition) deactivate() {
	if p.active--; p.stopped && p.active == 0 {
		close(p.idle)
	}
}

// shift removes the first record of a queue, which is handled.
func (p *Partition) shift(q *queue) {
	p.finish(q.records[0])
	q.records = q.records[1:]
}

func (p *Partition) finish(r *pending) {
	p.open--
	p.bytes -= r.size
	r.record = nil
}

// proceed makes a queue ready again, lets it rest, or forgets an empty one. No worker or ready list may have the queue.
func (p *Partition) proceed(q *queue) {
	if q.unanswered == 0 {
		q.rejoin()
	}
	q.resting = q.unanswered > 0 && (q.refused || len(q.records) == 0)
	switch {
	case q.resting:
	case q.refused:
		delay := max(p.workers.config.NackResendDelay, q.wait)
		q.refused, q.wait = false, 0
		time.AfterFunc(delay, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.makeReady(q)
		})
	case len(q.records) == 0:
		delete(p.queues, q.key)
	default:
		p.workers.schedule(q)
	}
}

// progress moves the commit, the fetching and the window on, after records were handled. acked is how many of them were messages.
func (p *Partition) progress(acked int) {
	p.advance()
	p.workers.config.TopicPermit.Moved(p.open > 0)
	if p.full && p.hasRoom() {
		p.resume()
	}
	p.moveWindow(acked)
}

// advance marks all records before the first unhandled record for the next commit.
func (p *Partition) advance() {
	n := 0
	for n < len(p.prefix) && p.prefix[n].record == nil {
		n++
	}
	if n == 0 {
		return
	}
	p.source.Passed(p.prefix[n-1].Position)
	clear(p.prefix[:n])
	p.prefix = p.prefix[n:]
}

// stop ends the delivery of messages. Further calls do nothing.
func (p *Partition) stop() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.stopped {
		return
	}
	p.stopped = true
	close(p.stopping)
	p.hurry()
	if p.active == 0 {
		close(p.idle)
	}
}

// Drop ends the delivery and cancels the contexts of the partition's messages. Later acks are ignored. It returns how many handlers
// were still running. Further calls do nothing.
func (p *Partition) Drop() int {
	p.stop()
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dropped {
		return 0
	}
	p.dropped = true
	p.workers.config.TopicPermit.Moved(false)
	p.cancel()
	close(p.gone)
	p.resume()
	return p.active
}

// Backlog describes the unhandled records in memory.
type Backlog struct {
	Records int
	Bytes   int64
	First   int64         // the offset of the first, if there is one
	Age     time.Duration // of the first
}

// Backlog returns what the partition has in memory.
func (p *Partition) Backlog() Backlog {
	p.mu.Lock()
	defer p.mu.Unlock()
	b := Backlog{Records: p.open, Bytes: p.bytes}
	if len(p.prefix) > 0 {
		b.First, b.Age = p.prefix[0].Offset, max(0, time.Since(p.prefix[0].since))
	}
	return b
}
