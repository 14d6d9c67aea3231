package keyqueue

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/transport"
)

// shortSlices is a taker whose limit never grows.
type shortSlices struct{ transport.Taker }

func (shortSlices) Limit(int32) int { return 2 }

// withOffsets returns a partition and its queues, which workers have taken from the ready list.
func withOffsets(offsets ...int64) (p *Partition, queues []*queue) {
	p = &Partition{workers: NewWorkers(Config{Taker: shortSlices{}}), queues: map[queueKey]*queue{}}
	for _, offset := range offsets {
		p.Add(slices.Values([]Record{{Offset: offset, Content: offset}}))
		c, _ := p.workers.sliceable.pop()
		queues = append(queues, c)
	}
	return p, queues
}

func TestAcknowledgedMessagesWidenTheWindowOfSlices(t *testing.T) {
	t.Parallel()
	p, queues := withOffsets(0, 1, 2, 3)
	require.Equal(t, []bool{false, true, true}, []bool{p.holdBack(queues[1]), p.holdBack(queues[2]), p.holdBack(queues[3])})
	p.mu.Lock()
	defer p.mu.Unlock()
	p.moveWindow(1)
	require.Equal(t, queues[2:3], p.workers.sliceable.queues)
}

func TestASliceHasItsFirstRecordAlsoWhenOffsetsBeginAgain(t *testing.T) {
	t.Parallel()
	p, queues := withOffsets(1000, 0, 1, 2)
	_, parts := p.gather(queues[0], 2)
	require.Len(t, parts, 1)
}
