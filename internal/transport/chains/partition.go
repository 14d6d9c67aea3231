package chains

import (
	"context"
	"iter"
	"sync"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/transport"
)

// Partition is one turn of this process at an ordered list of records, from its first record until it is handed over or lost.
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
	chains  map[chainKey]*chain
	prefix  []*pending // in offset order, from the first that is not handled
	open    int        // number of unhandled records in prefix
	bytes   int64      // size of the unhandled records
	full    bool
	unpause func() // nil unless it is paused
	stock   stock
	window  window
	queued  int      // chains in the workers' queue of messages
	standby []*chain // ready chains that wait for a place there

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
	p := &Partition{
		workers:  w,
		number:   number,
		source:   source,
		stopping: make(chan struct{}),
		gone:     make(chan struct{}),
		idle:     make(chan struct{}),
		chains:   map[chainKey]*chain{},
	}
	// When ctx ends, no more messages are delivered. Running handlers keep their contexts until CloseTimeout ends.
	p.ending = ctx.Done()
	p.ctx, p.cancel = context.WithCancel(event.ContextWithStopping(context.WithoutCancel(ctx), p.stopping))
	return p
}

// Number returns the number that NewPartition was given.
func (p *Partition) Number() int32 { return p.number }

// Add appends fetched records to the chains of their keys.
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
			p.workers.config.Turn.Moved(true)
		}
		p.bytes += r.size
		key := p.chainKey(record)
		if c, busy := p.chains[key]; busy {
			if c.records = append(c.records, r); c.resting {
				p.proceed(c)
			}
			continue
		}
		c := &chain{partition: p, key: key, records: []*pending{r}}
		p.chains[key] = c
		p.workers.enqueue(c)
	}
	p.advance()
	p.stock.added, p.stock.open = now, p.open
	p.full = p.full || p.lacksRoom()
	p.watchCrowding()
	p.hurry()
}

func (p *Partition) chainKey(record Record) chainKey {
	switch {
	case p.workers.config.Parallelism == 1, p.workers.config.WholePartitions:
		return chainKey{}
	case record.Key == nil:
		return chainKey{keyless: record.Offset + 1}
	default:
		return chainKey{key: string(record.Key)}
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

// end records the outcome for the first record of a chain.
func (p *Partition) end(c *chain, verdict outcome) {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.deactivate()
	if p.dropped {
		return
	}
	switch verdict {
	case handled:
		p.shift(c)
		p.proceed(c)
		p.progress(1)
	case refused:
		c.refused = true
		p.proceed(c)
	case undelivered:
	}
}

// deactivate undoes begin. The caller holds the mutex.
func (p *Partition) deactivate() {
	if p.active--; p.stopped && p.active == 0 {
		close(p.idle)
	}
}

// shift removes the first record of a chain, which is handled.
func (p *Partition) shift(c *chain) {
	p.finish(c.records[0])
	c.records = c.records[1:]
}

func (p *Partition) finish(r *pending) {
	p.open--
	p.bytes -= r.size
	r.record = nil
}

// proceed makes a chain ready again, lets it rest, or forgets an empty one. No worker or queue may have the chain.
func (p *Partition) proceed(c *chain) {
	if c.unanswered == 0 {
		c.rejoin()
	}
	c.resting = c.unanswered > 0 && (c.refused || len(c.records) == 0)
	switch {
	case c.resting:
	case c.refused:
		c.refused = false
		time.AfterFunc(p.workers.config.NackResendDelay, func() {
			p.mu.Lock()
			defer p.mu.Unlock()
			p.makeReady(c)
		})
	case len(c.records) == 0:
		delete(p.chains, c.key)
	default:
		p.workers.enqueue(c)
	}
}

// progress moves the commit, the fetching and the window on, after records were handled. acked is how many of them were messages.
func (p *Partition) progress(acked int) {
	p.advance()
	p.workers.config.Turn.Moved(p.open > 0)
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
	p.workers.config.Turn.Moved(false)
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
