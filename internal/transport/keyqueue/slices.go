package keyqueue

import (
	"cmp"
	"slices"

	"github.com/millrace-go/millrace/internal/transport"
)

// SlicedInFlight is the default of MaxInFlight for slices. Fetching resumes at half of it, which still fills the next slices.
const SlicedInFlight = 4 * transport.SlicesAtOnce * transport.MaxSliceEvents

// schedule gives a queue to the workers that its first record needs. The caller holds the partition's mutex.
func (w *Workers) schedule(q *queue) {
	if w.config.Taker != nil && !q.records[0].alone {
		w.sliceable.push(q)
		return
	}
	q.partition.makeReady(q)
}

// offerSlices offers the records that are ready, one slice at a time. It never waits for a slice to fill.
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

// part is a record in a slice.
type part struct {
	pending *pending
	record  any
	queue   int
	before  transport.Aside
}

// gather fills a slice from first and other ready queues of the partition. No other worker gets these queues until endSlice.
func (p *Partition) gather(first *queue, limit int) (queues []*queue, parts []part) {
	p.mu.Lock()
	defer p.mu.Unlock()
	bytes, full := int64(0), false
	end := max(p.windowEnd(), first.records[0].Offset+1) // offsets begin again in a truncated partition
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
	slices.SortFunc(parts, func(a, b part) int { return cmp.Compare(a.pending.Offset, b.pending.Offset) })
	return queues, parts
}

// offer returns the records with their fates, or nil if the partition was dropped first.
func (w *Workers) offer(p *Partition, parts []part) []transport.Record {
	taken := make(chan []transport.Record, 1)
	go func() { // like the goroutine of a message, it may outlive the partition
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

// endSlice records the fates of a slice, and makes the rest of its queues ready.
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
		case q.records[0] != part.pending:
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

// remove removes the queues that chosen returns true for. It asks in the list's order.
func (l *readyList) remove(chosen func(*queue) bool) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.queues = slices.DeleteFunc(l.queues, chosen)
}
