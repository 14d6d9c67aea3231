package kafka

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/transport"
)

// maxUncommitted is how many handled records may wait behind an unhandled record before fetching pauses. It limits how many
// records are delivered again after a crash.
const maxUncommitted = 10_000

// partition is one assignment of a partition to this member, from its first record to its revocation or loss.
type partition struct {
	subscription *subscription
	number       int32
	stored       *storedOffset   // nil without an OffsetStore
	ctx          context.Context //nolint:containedctx // only used as the parent of the messages' contexts
	cancel       context.CancelFunc
	ending       <-chan struct{} // closed: the subscription ends
	stopping     chan struct{}   // closed: no more messages are delivered
	gone         chan struct{}   // closed: acks and nacks are ignored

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
	paused  bool
	window  window

	lastAside transport.Aside // nil once it was hurried
}

// pending is a record that is not committed.
type pending struct {
	next    kgo.EpochOffset // the offset after the record
	record  *kgo.Record     // nil once handled
	since   time.Time       // its timestamp, or when it was read
	fetched time.Time
	alone   bool // a slice has left it, so it is delivered as a message
}

// size returns the bytes of a record that count towards MaxInFlightBytes.
func size(record *kgo.Record) int64 {
	n := len(record.Key) + len(record.Value)
	for _, header := range record.Headers {
		n += len(header.Key) + len(header.Value)
	}
	return int64(n)
}

func newPartition(ctx context.Context, s *subscription, number int32) *partition {
	p := &partition{
		subscription: s,
		number:       number,
		stored:       s.stored.of(number),
		stopping:     make(chan struct{}),
		gone:         make(chan struct{}),
		idle:         make(chan struct{}),
		chains:       map[chainKey]*chain{},
	}
	// When ctx ends, no more messages are delivered. Running handlers keep their contexts until CloseTimeout ends.
	p.ending = ctx.Done()
	p.ctx, p.cancel = context.WithCancel(event.ContextWithStopping(context.WithoutCancel(ctx), p.stopping))
	return p
}

// add appends fetched records to the chains of their keys.
func (p *partition) add(records []*kgo.Record) {
	p.mu.Lock()
	defer p.mu.Unlock()
	now := time.Now()
	for _, record := range records {
		r := &pending{record: record, next: kgo.EpochOffset{Epoch: record.LeaderEpoch, Offset: record.Offset + 1}, since: record.Timestamp, fetched: now}
		p.prefix = append(p.prefix, r)
		if record.Attrs.IsControl() {
			r.record = nil // nothing to handle
			continue
		}
		if record.Timestamp.UnixMilli() <= 0 {
			r.since = now
		}
		p.open++
		p.bytes += size(record)
		key := p.chainKey(record)
		if c, busy := p.chains[key]; busy {
			if c.records = append(c.records, r); c.resting {
				p.proceed(c)
			}
			continue
		}
		c := &chain{partition: p, key: key, records: []*pending{r}}
		p.chains[key] = c
		p.subscription.enqueue(c)
	}
	p.advance()
	p.full = p.full || p.open >= p.subscription.config.MaxInFlight || len(p.prefix) >= maxUncommitted || p.bytes >= p.subscription.share.Load()
	p.hurry()
}

// hasRoom says whether a full partition may be read from again.
func (p *partition) hasRoom() bool {
	return p.open <= p.subscription.config.MaxInFlight/2 && len(p.prefix) <= maxUncommitted/2 && p.bytes <= p.subscription.share.Load()/2
}

func (p *partition) chainKey(record *kgo.Record) chainKey {
	switch {
	case p.subscription.config.Parallelism == 1:
		return chainKey{}
	case record.Key == nil:
		return chainKey{keyless: record.Offset + 1}
	default:
		return chainKey{key: string(record.Key)}
	}
}

// isFull reports whether the partition is full but not paused yet.
func (p *partition) isFull() bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	return p.full && !p.paused
}

// pause stops fetching until the partition has room. The client discards the records that it has prefetched.
func (p *partition) pause() {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.full && !p.dropped {
		p.paused = true
		p.subscription.client.PauseFetchPartitions(map[string][]int32{p.subscription.topic: {p.number}})
	}
}

func (p *partition) resume() {
	if p.paused {
		p.subscription.client.ResumeFetchPartitions(map[string][]int32{p.subscription.topic: {p.number}})
	}
	p.full, p.paused = false, false
	select {
	case p.subscription.drained <- struct{}{}:
	default:
	}
}

// begin reports whether a message may still be delivered. If so, it counts the message as active.
func (p *partition) begin() bool {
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
func (p *partition) end(c *chain, verdict outcome) {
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
func (p *partition) deactivate() {
	if p.active--; p.stopped && p.active == 0 {
		close(p.idle)
	}
}

// shift removes the first record of a chain, which is handled.
func (p *partition) shift(c *chain) {
	p.finish(c.records[0])
	c.records = c.records[1:]
}

func (p *partition) finish(r *pending) {
	p.open--
	p.bytes -= size(r.record)
	r.record = nil
}

// proceed makes a chain ready again, lets it rest, or forgets an empty one. No worker or queue may have the chain.
func (p *partition) proceed(c *chain) {
	if c.unanswered == 0 {
		c.rejoin()
	}
	c.resting = c.unanswered > 0 && (c.refused || len(c.records) == 0)
	switch {
	case c.resting:
	case c.refused:
		c.refused = false
		time.AfterFunc(p.subscription.config.NackResendDelay, func() { p.subscription.ready.push(c) })
	case len(c.records) == 0:
		delete(p.chains, c.key)
	default:
		p.subscription.enqueue(c)
	}
}

// progress moves the commit, the fetching and the window on, after records were handled. acked is how many of them were messages.
func (p *partition) progress(acked int) {
	p.advance()
	if p.full && p.hasRoom() {
		p.resume()
	}
	p.moveWindow(acked)
}

// advance marks all records before the first unhandled record for the next commit.
func (p *partition) advance() {
	n := 0
	for n < len(p.prefix) && p.prefix[n].record == nil {
		n++
	}
	if n == 0 {
		return
	}
	if p.stored != nil {
		p.stored.next.Store(p.prefix[n-1].next.Offset)
	}
	p.subscription.client.MarkCommitOffsets(map[string]map[int32]kgo.EpochOffset{
		p.subscription.topic: {p.number: p.prefix[n-1].next},
	})
	clear(p.prefix[:n])
	p.prefix = p.prefix[n:]
}

// stop ends the delivery of messages. Further calls do nothing.
func (p *partition) stop() {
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

// drop cancels the contexts of the partition's messages, and later acks are ignored. It returns how many handlers were still
// running. Further calls do nothing.
func (p *partition) drop() int {
	p.mu.Lock()
	defer p.mu.Unlock()
	if p.dropped {
		return 0
	}
	p.dropped = true
	p.cancel()
	close(p.gone)
	p.resume()
	return p.active
}

// fill adds the records in memory to stats. If there are none, Handled stays at the read offset.
func (p *partition) fill(stats *PartitionStats) {
	p.mu.Lock()
	defer p.mu.Unlock()
	stats.InFlight, stats.InFlightBytes = p.open, p.bytes
	if len(p.prefix) > 0 {
		stats.Handled = p.prefix[0].record.Offset
		stats.OldestUnfinished = max(0, time.Since(p.prefix[0].since))
	}
}

// chainKey groups the records that must be handled in order. Each record without a key has a chain of its own.
type chainKey struct {
	key     string
	keyless int64 // offset+1 of a record without a key, else 0
}

// chain holds the records of one key in order. At most one worker has its first record. The partition's mutex guards the rest.
type chain struct {
	partition *partition
	key       chainKey
	records   []*pending
	refused   bool // a message was nacked, and is not yet on its way back

	// See partition_delivery.go.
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
