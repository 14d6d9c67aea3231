package inbox

import "github.com/millrace-go/millrace/internal/transport"

// A Batch adapts two numbers to its handlers. The width is how many transactions are open at once, from 3 to 16. The size is how
// many events share one transaction, from 1 to BatchConfig.Size. Both begin at their maximum.
//
// The more rows the open transactions lock together, the more often one of them loses a race for a lock. So a lost race lowers the
// width, and once the width is 3, the size. The width goes first, because large batches are what saves commits. While no race is
// lost, both grow again in the opposite order.

// shape has the size and the width of a Batch. It is not safe for concurrent use.
type shape struct {
	largest    int // BatchConfig.Size
	size       int // the most events in one transaction for now
	widest     int // over how many transactions the pool lets the events spread
	widthCut   int // how many of those transactions the Batch leaves unused, because of lost races
	calmEvents int // the events since the last lost race, or since the last change of size or width
}

// calmBatches is how many full batches in a row must lose no race before the size or the width grows.
const calmBatches = 16

// width returns over how many transactions the events spread: as many as the pool allows, less those that lost races have cut.
func (s *shape) width() int { return max(s.widest-s.widthCut, transport.MinBatchesAtOnce) }

// giveWay reacts to a batch of n events that has lost a race. widthAtStart is the width when that batch began. One conflict often
// fails several open batches. If each of them looked at the current width, the later ones would needlessly cut the size too.
func (s *shape) giveWay(n, widthAtStart int) {
	s.calmEvents = 0
	if widthAtStart > transport.MinBatchesAtOnce {
		// Halve the width: 16, 8, 4, 3.
		halved := max(s.width()/2, transport.MinBatchesAtOnce)
		s.widthCut = s.widest - halved
		return
	}
	// Allow half as many events as the failed batch had: 20 after a batch of 40. If the size is lower already, it stays.
	s.size = max(1, min(s.size, n/2))
}

// resize reacts to a batch of n events that has lost no race. inTime is how many of their effects could start before the
// transaction's time, at most a second, was up. open is how many transactions are open now.
func (s *shape) resize(n, inTime, open int) {
	s.calmEvents += n
	// The events that were not in time now run alone. If many transactions are open, that slows a busy server down further.
	tooLarge := inTime < n && s.width() > transport.MinBatchesAtOnce
	if tooLarge {
		s.shrink(inTime)
		s.calmEvents = 0
		return
	}
	if s.calmEvents >= s.calmEventsToGrow(open) {
		s.grow()
		s.calmEvents = 0
	}
}

// shrink lowers the size so that the next batches end in time. It takes off only a quarter, from 60 to 45, because a single slow
// effect may have used up the time. It also stops at three quarters of what the batch has managed: if inTime is always 20, the size
// ends at 15.
func (s *shape) shrink(inTime int) {
	smaller := max(s.size*3/4, inTime*3/4, 1)
	s.size = min(s.size, smaller)
}

// calmEventsToGrow returns how many events must pass without a lost race before the Batch grows. Normally that is calmBatches full
// batches: 320 events at a size of 20.
//
// A lost race can stop all open transactions, so small batches wait longer if many are open. At a size of 2 with 10 open
// transactions, the Batch grows after 160 events, and not after 32.
func (s *shape) calmEventsToGrow(open int) int {
	return calmBatches * max(s.size, min(open, s.widest))
}

// grow raises the size by a quarter plus one: from 1 to 2, or from 20 to 26. Once the size is back at its maximum, grow raises the
// width in the same way: 3, 4, 6, 8, 11, 14, 16.
func (s *shape) grow() {
	if s.size < s.largest {
		s.size = min(s.largest, s.size+s.size/4+1)
		return
	}
	step := s.width()/4 + 1
	s.widthCut = max(0, s.widthCut-step)
}
