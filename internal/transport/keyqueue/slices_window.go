package keyqueue

// This file helps to find a record that crashes the process, when a consumer handles slices: several records in one call.
//
// After each start, the consumer counts crashes only for the first few unhandled records of a partition. A bad record further back
// crashes the process without being counted. Finding it takes several restarts: each run must handle some of the records before the bad
// one, until the bad record is among the first few.
//
// But slices are collected key by key, not in offset order. So a slice could reach the bad record early, and crash the process before the
// older records of other keys are handled. If that happened after every start, the bad record would never be among the first few, and the
// crashes would never end.
//
// To prevent this, the slices after a start may take only the oldest unhandled records. This range is the window. It grows as records
// are handled, and stops applying once it is as large as a full slice.

import (
	"math"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/transport"
)

// windowPatience is how long a window may stand still before it is given up, so that one slow key does not stop the others.
const windowPatience = 3 * time.Second

// window is the state of one partition's window. The partition's mutex guards the fields.
type window struct {
	over   bool        // the window was given up, and limits no more slices
	acked  int         // counts the records handled as single messages; each widens the window by one, because slices may be rare
	beyond []*queue    // the ready queues that must wait, because their first record lies after the window
	stall  *time.Timer // calls giveUpWindow; runs while beyond is not empty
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

// holdBack makes a key's queue wait if its first record lies beyond the window, and reports whether the queue waits.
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

// moveWindow runs after records were handled. It widens the window by acked, and releases the waiting queues whose first record is now
// inside. The caller holds the mutex.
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
	p.window.stall.Stop()
	if len(p.window.beyond) > 0 {
		p.window.stall.Reset(windowPatience)
	}
}

func (p *Partition) giveUpWindow() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.window.over = true
	p.moveWindow(0)
}
