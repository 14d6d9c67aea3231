package atleastonce

import (
	"sync"

	"github.com/millrace-go/millrace/internal/delivery"
)

// maxAside is how many events of a partition may wait for their rows while another one is handled.
const maxAside = 99

// allowance limits how many events of each partition step aside to wait for their rows. The zero value is ready, and it is safe for
// concurrent use.
//
// After a crash, the events without rows are delivered again, and only the first 16 of them get crash notes. If 99 events had lacked their
// rows, the event that crashes would never be among those 16. So the allowance starts at 0, and grows by one for every 8 handled events.
// Each restart then has fewer events to repeat, and after one or two more crashes the harmful event gets its note.
type allowance struct {
	mu         sync.Mutex
	partitions map[int32]counts
}

type counts struct {
	handled int // the events that have asked to step aside since the start
	aside   int // the events that have stepped aside, and still wait for their rows
	unsent  int // those that have stepped aside since take last returned writeNow
}

// take reports whether the partition's next event may run before a handled one has its row. If so, call give when that row is stored.
//
// writeNow means that the waiting rows should not wait for their deadline. It is set once they have used half of the allowance, so that
// their statement runs while the handler uses the other half.
func (a *allowance) take(partition int32) (mayStepAside, writeNow bool) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.partitions == nil {
		a.partitions = map[int32]counts{}
	}
	c := a.partitions[partition]
	c.handled++
	limit := min(c.handled/(delivery.FirstNotes/2), maxAside) // FirstNotes is the 16 of the comment above
	if mayStepAside = c.aside < limit; mayStepAside {
		c.aside++
	}
	c.unsent = min(c.unsent+1, c.aside)
	if writeNow = !mayStepAside || 2*c.unsent > limit; writeNow {
		c.unsent = 0
	}
	a.partitions[partition] = c
	return mayStepAside, writeNow
}

func (a *allowance) give(partition int32) {
	a.mu.Lock()
	defer a.mu.Unlock()
	c := a.partitions[partition]
	c.aside--
	a.partitions[partition] = c
}
