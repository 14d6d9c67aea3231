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

	// lightPause is the pause in a light flow. Its consumers share few statements anyway, and a longer pause would be the largest
	// part of an event's time.
	lightPause = 8 * time.Millisecond

	// lightPatience is how many reads in a row must find fewer than two events to end a light flow. After so short a pause, a few
	// such reads are chance.
	lightPatience = 8

	// In a dense flow, the relay pauses for the time in which gatherEvents arrive, but between shortGather and longGather.
	// More events would save little, and each handler of a chain waits for the pause again. Below shortGather, consumers would share
	// too few statements.
	gatherEvents = 10
	shortGather  = 20 * time.Millisecond
	longGather   = 35 * time.Millisecond

	// receiptPause is the pause between two statements that write receipts under a steady flow. It leaves the timer some room below
	// the 250 ms that the manual promises.
	receiptPause = 240 * time.Millisecond

	// Above these rates, in events a second, receipts are gathered, reads are gathered, and a flow is dense.
	receiptRate = 10
	gatherRate  = 80
	denseRate   = 300

	// rateMemory is how fast the rates forget earlier reads.
	rateMemory = 500 * time.Millisecond

	// flowEvents is the most that one read adds to the rate, because one large transaction is no flow.
	flowEvents = 4
)

// pace decides how long a relay pauses after a read that has reached the end of the outbox.
//
// A statement costs the database much more than one of its rows. So under a steady flow the relay lets events gather, and needs no
// wake-ups. Otherwise it reads when it is woken, and then at growing intervals, because a transaction that commits a moment later
// may not notify.
//
// A steady flow is light or dense. A light flow is read often, so that its events wait little. A dense flow is read rarely, so that
// many events share each statement.
type pace struct {
	gathering bool
	pause     time.Duration // after the next read, unless it finds events
	behind    int           // events of the reads since the last one that reached the end
	sparse    int           // gathered reads since a read last found two events or more
	rate      float64       // events a second, as of the last read, with at most flowEvents from each read
	fullRate  float64       // like rate, but it counts all events of each read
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
	elapsed := now.Sub(p.last)
	p.count(found, now)
	if p.flowHasEnded() {
		p.rate, p.sparse = 0, 0
	}
	if found > 0 || p.gathering {
		p.pause = tightPoll
		if !p.gathering && now.Sub(p.woken) < wakeUpMemory {
			p.pause = wokenPoll
		}
	}
	p.gathering = p.rate >= gatherRate
	if p.gathering {
		return min(p.gatherPause(found, elapsed), longest)
	}
	if p.unread { // the wake-up came during this read, which may not have seen its commit
		return tightPoll
	}
	pause := min(p.pause, longest)
	p.pause = min(pause*2, longest)
	return pause
}

// count adds a read to the rates.
func (p *pace) count(found int, now time.Time) {
	remembered := p.remembered(now)
	p.rate = p.rate*remembered + float64(min(found, flowEvents))/rateMemory.Seconds()
	p.fullRate = p.fullRate*remembered + float64(found)/rateMemory.Seconds()
	p.last = now
	if found >= 2 {
		p.sparse = 0
	} else if p.gathering {
		p.sparse++
	}
}

// flowHasEnded reports whether the pauses gather nothing: events have stopped, or each event waits for the one before it.
func (p *pace) flowHasEnded() bool {
	if p.isDense() {
		return p.sparse > 0
	}
	return p.sparse >= lightPatience
}

// gatherPause returns the pause under a steady flow, in which the last found events took elapsed to arrive.
func (p *pace) gatherPause(found int, elapsed time.Duration) time.Duration {
	if !p.isDense() {
		return lightPause
	}
	enough := elapsed * gatherEvents / time.Duration(max(found, 1))
	return min(max(enough, shortGather), longGather)
}

func (p *pace) isDense() bool { return p.fullRate >= denseRate }

// gathersReceipts reports whether enough events arrive that their receipts should share statements.
func (p *pace) gathersReceipts(now time.Time) bool { return p.rate*p.remembered(now) >= receiptRate }

// remembered returns the share of the rates that still counts at this time.
func (p *pace) remembered(now time.Time) float64 {
	return math.Exp(-now.Sub(p.last).Seconds() / rateMemory.Seconds())
}
