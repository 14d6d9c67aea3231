package outbox

import (
	"math"
	"time"
)

const (
	// tightPoll is the shortest pause after a read that has reached the end of the outbox.
	tightPoll = 5 * time.Millisecond

	// wokenPoll replaces tightPoll while wake-ups arrive. The next read then only has to find a transaction that overlapped
	// another, and so did not notify.
	wokenPoll = 50 * time.Millisecond

	// wakeUpMemory is how long a wake-up shows that wake-ups arrive. An open connection does not show it: the trigger may be off.
	wakeUpMemory = time.Second

	// Under a steady flow, the relay pauses for the time in which gatherEvents arrive, but between shortGather and longGather.
	// More events would save little, and each handler of a chain waits for the pause again. Below shortGather, consumers would share
	// too few statements.
	gatherEvents = 10
	shortGather  = 20 * time.Millisecond
	longGather   = 35 * time.Millisecond

	// receiptPause is the pause between two statements that write receipts under a steady flow. It leaves the timer some room below
	// the 250 ms that the manual promises.
	receiptPause = 240 * time.Millisecond

	// Above these rates, in events a second, receipts and reads are gathered.
	receiptRate = 10
	gatherRate  = 80

	// rateMemory is how fast the rate forgets earlier reads.
	rateMemory = 500 * time.Millisecond

	// flowEvents is the most that one read adds to the rate, because one large transaction is no flow.
	flowEvents = 4
)

// pace decides how long a relay pauses after a read that has reached the end of the outbox.
//
// A statement costs the database much more than one of its rows. So under a steady flow the relay lets events gather, and needs no
// wake-ups. Otherwise it reads when it is woken, and then at growing intervals, because a transaction that commits a moment later
// may not notify.
type pace struct {
	gathering bool
	pause     time.Duration // after the next read, unless it finds events
	behind    int           // events of the reads since the last one that reached the end
	rate      float64       // events a second, as of the last read
	last      time.Time
	woken     time.Time // by the last wake-up
	unread    bool      // no read has begun since then
}

// wake records a wake-up.
func (p *pace) wake(now time.Time) { p.woken, p.unread, p.pause = now, true, wokenPoll }

// begin records the start of a read.
func (p *pace) begin() { p.unread = false }

// after records a read that found this many events, and returns the pause until the next read.
func (p *pace) after(found int, now time.Time, longest time.Duration) time.Duration {
	found, p.behind = found+p.behind, 0
	p.rate = p.rateAt(now) + float64(min(found, flowEvents))/rateMemory.Seconds()
	elapsed := now.Sub(p.last)
	p.last = now
	if p.gathering && found < 2 {
		p.rate = 0 // the flow has ended, or each event waits for the one before it
	}
	if found > 0 || p.gathering {
		p.pause = tightPoll
		if !p.gathering && now.Sub(p.woken) < wakeUpMemory {
			p.pause = wokenPoll
		}
	}
	if p.gathering = p.rate >= gatherRate; p.gathering {
		enough := elapsed * gatherEvents / time.Duration(max(found, 1))
		return min(max(enough, shortGather), longGather, longest)
	}
	if p.unread { // the wake-up came during this read, which may not have seen its commit
		return tightPoll
	}
	pause := min(p.pause, longest)
	p.pause = min(pause*2, longest)
	return pause
}

// gathersReceipts reports whether enough events arrive that their receipts should share statements.
func (p *pace) gathersReceipts(now time.Time) bool { return p.rateAt(now) >= receiptRate }

func (p *pace) rateAt(now time.Time) float64 {
	return p.rate * math.Exp(-now.Sub(p.last).Seconds()/rateMemory.Seconds())
}
