package keyqueue

import (
	"math"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/transport"
)

// windowPatience is how long a window may stand still before it is given up, so that one slow key does not stop the others.
const windowPatience = 3 * time.Second

// window keeps the short slices after a start among the oldest unhandled records of a partition. A record that crashes the process
// thus comes after the records before it. A few starts later, that record is among the first events, which get crash notes.
// The partition's mutex guards the fields.
type window struct {
	over   bool
	acked  int         // messages widen the window too, since a topic's slices may be rare
	beyond []*queue    // ready queues that begin after the window
	stall  *time.Timer // runs while there are such queues
}

// windowEnd returns the first offset that no slice may have yet. The caller holds the mutex.
func (p *Partition) windowEnd() int64 {
	room := p.workers.config.Taker.Limit(p.number) + p.window.acked
	if p.window.over || room >= transport.MaxSliceEvents {
		return math.MaxInt64
	}
	for _, r := range p.prefix {
		if r.record == nil {
			continue
		}
		if room--; room < 0 {
			return r.Offset
		}
	}
	return math.MaxInt64
}

// holdBack keeps a ready queue that begins after the window, and reports whether it did.
func (p *Partition) holdBack(q *queue) bool {
	p.mu.Lock()
	defer p.mu.Unlock()
	if q.records[0].Offset < p.windowEnd() {
		return false
	}
	if len(p.window.beyond) == 0 {
		p.window.stall = time.AfterFunc(windowPatience, p.giveUpWindow)
	}
	p.window.beyond = append(p.window.beyond, q)
	return true
}

// moveWindow counts acknowledged messages, and makes the queues ready that the window has reached. The caller holds the mutex.
func (p *Partition) moveWindow(acked int) {
	p.window.acked = min(p.window.acked+acked, transport.MaxSliceEvents)
	if len(p.window.beyond) == 0 {
		return
	}
	end := p.windowEnd()
	p.window.beyond = slices.DeleteFunc(p.window.beyond, func(q *queue) bool {
		reached := q.records[0].Offset < end
		if reached {
			p.workers.schedule(q)
		}
		return reached
	})
	if p.window.stall.Stop(); len(p.window.beyond) > 0 {
		p.window.stall.Reset(windowPatience)
	}
}

func (p *Partition) giveUpWindow() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.window.over = true
	p.moveWindow(0)
}
