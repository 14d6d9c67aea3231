package inbox

// A Batch adapts the number and the size of its transactions. The callers of these methods hold its mutex.

import "github.com/millrace-go/millrace/internal/transport"

// calmBatches is how many full batches in a row must lose no race before a shrunk batch grows by a quarter.
const calmBatches = 16

// width returns over how many transactions the events spread.
func (b *Batch) width() int { return max(b.widest-b.givenUp, transport.MinBatchesAtOnce) }

// giveWay follows the lost race of a batch of n events, which began at that width. Races grow with the rows that all open transactions
// lock together. Fewer transactions lower that number as well as smaller ones do, and keep the gain of sharing.
func (b *Batch) giveWay(n, width int) {
	b.calm = 0
	if width > transport.MinBatchesAtOnce {
		b.givenUp = b.widest - max(b.width()/2, transport.MinBatchesAtOnce)
	} else {
		b.size = max(1, min(b.size, n/2))
	}
}

// resize follows a batch of n events that has lost no race, and had the time to start inTime of them. A lost race can stop all open
// transactions, so small batches grow later if many are open.
func (b *Batch) resize(n, inTime int) {
	b.calm += n
	switch {
	case inTime < n && b.width() > transport.MinBatchesAtOnce: // the others run alone, which slows a busy server down further
		b.size, b.calm = min(b.size, max(b.size*3/4, inTime*3/4, 1)), 0
	case b.calm < calmBatches*max(b.size, min(b.running+b.single, b.widest)):
	case b.size < b.config.Size:
		b.size, b.calm = min(b.config.Size, b.size+1+b.size/4), 0
	default:
		b.givenUp, b.calm = max(0, b.givenUp-1-b.width()/4), 0
	}
}
