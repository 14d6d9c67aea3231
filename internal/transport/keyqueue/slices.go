package keyqueue

// This file serves consumers that handle many records in one call, as with handlers.Event.OnSlice. The records of one call are a slice,
// and the consumer's side is Config.Taker.
//
// gather collects a slice from the key queues of one partition, offer passes it to the Taker, and endSlice applies the results. The
// Taker may leave a record unhandled and mark it as "alone". This record is then delivered as an ordinary message (delivery.go).

import (
	"cmp"
	"slices"

	"github.com/millrace-go/millrace/internal/transport"
)

// SlicedInFlight is the default of MaxInFlight for a consumer that takes slices. Fetching resumes when half as many records are left,
// which is still enough for full slices.
const SlicedInFlight = 4 * transport.SlicesAtOnce * transport.MaxSliceEvents

// schedule puts a queue into the list for slices, or into the list for single messages if its first record cannot go into a slice. The
// caller holds the partition's mutex.
func (w *Workers) schedule(q *queue) {
	if w.config.Taker != nil && !q.records[0].alone {
		w.sliceable.push(q)
		return
	}
	q.partition.makeReady(q)
}

// offerSlices is the loop of a goroutine that delivers slices, one at a time. It takes the records that are ready, and never waits for
// more.
func (w *Workers) offerSlices() {
	for {
		first, ok := w.sliceable.pop()
		if !ok {
			return
		}
		p := first.partition
		if p.holdBack(first) || !p.begin() {
			continue
		}
		queues, parts := p.gather(first, w.config.Taker.Limit(p.number))
		p.endSlice(queues, parts, w.offer(p, parts))
	}
}

// part is a record in a slice. queue is the index of its queue in gather's result. before is the latest message of its key that has
// stepped aside (delivery.go), or nil.
type part struct {
	pending *pending
	record  any
	queue   int
	before  transport.Aside
}

// gather collects up to limit records for a slice, in offset order. It begins with the given queue, and continues with the partition's
// other ready queues. No other worker gets the returned queues until endSlice.
func (p *Partition) gather(first *queue, limit int) (queues []*queue, parts []part) {
	p.mu.Lock()
	defer p.mu.Unlock()
	bytes, full := int64(0), false
	end := max(p.windowEnd(), first.records[0].Offset+1) // always admit the first record: offsets start over in a truncated partition
	add := func(q *queue) bool {
		if full || q.partition != p {
			return false
		}
		before := len(parts)
		for _, r := range q.records {
			if r.alone || r.Offset >= end {
				break
			}
			bytes += r.size
			if full = len(parts) == limit || len(parts) > 0 && bytes > transport.MaxSliceBytes; full {
				break
			}
			parts = append(parts, part{r, r.record, len(queues), q.last})
		}
		if len(parts) == before { // the queue keeps its place in the list
			return false
		}
		queues = append(queues, q)
		return true
	}
	add(first)
	p.workers.sliceable.remove(add)
	for _, q := range queues {
		p.setUnavailable(q, true)
	}
	slices.SortFunc(parts, func(a, b part) int { return cmp.Compare(a.pending.Offset, b.pending.Offset) })
	return queues, parts
}

// offer decodes the records and passes them to the Taker. It returns them with the Outcome that the Taker has set, or nil if the
// partition was dropped first.
func (w *Workers) offer(p *Partition, parts []part) []transport.Record {
	taken := make(chan []transport.Record, 1)
	go func() { // in its own goroutine, so that a handler that hangs cannot block this worker after Drop
		records := make([]transport.Record, len(parts))
		for i, part := range parts {
			msg, d := p.source.Decode(p.ctx, part.record)
			records[i] = transport.Record{Message: msg, Delivery: d, Queue: part.queue, Fetched: part.pending.fetched, Before: part.before}
		}
		w.config.Taker.Take(p.ctx, records)
		taken <- records
	}()
	select {
	case records := <-taken:
		return records
	case <-p.gone:
		return nil
	}
}

// endSlice removes the handled records of a slice from their queues, and lets the queues continue with their remaining records.
func (p *Partition) endSlice(queues []*queue, parts []part, records []transport.Record) {
	p.mu.Lock()
	defer p.mu.Unlock()
	defer p.deactivate()
	if p.dropped {
		return
	}
	for i, part := range parts {
		part.pending.alone = records[i].Outcome == transport.Alone
		switch q := queues[part.queue]; {
		case q.records[0] != part.pending: // an earlier record of its key is still in the queue, so this record must stay too
		case records[i].Outcome == transport.Handled:
			p.shift(q)
		case records[i].Aside != nil:
			p.active++
			p.stepAside(q, records[i].Aside, records[i].Message, func() {})
		}
	}
	for _, q := range queues {
		p.proceed(q)
	}
	p.progress(0)
}

// remove calls chosen for each queue, in the list's order, and removes the queue if chosen returns true.
func (l *readyList) remove(chosen func(*queue) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.queues = slices.DeleteFunc(l.queues, chosen)
}
