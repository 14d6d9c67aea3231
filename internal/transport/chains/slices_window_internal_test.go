package chains

import (
	"slices"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/transport"
)

// shortSlices is a taker whose limit never grows.
type shortSlices struct{ transport.Taker }

func (shortSlices) Limit(int32) int { return 2 }

// withOffsets returns a partition and its chains, which workers have taken from the queue.
func withOffsets(offsets ...int64) (p *Partition, chains []*chain) {
	p = &Partition{workers: NewWorkers(Config{Taker: shortSlices{}}), chains: map[chainKey]*chain{}}
	for _, offset := range offsets {
		p.Add(slices.Values([]Record{{Position: Position{Offset: offset}, Content: offset}}))
		c, _ := p.workers.sliceable.pop()
		chains = append(chains, c)
	}
	return p, chains
}

func TestAcknowledgedMessagesWidenTheWindowOfSlices(t *testing.T) {
	t.Parallel()
	p, chains := withOffsets(0, 1, 2, 3)
	require.Equal(t, []bool{false, true, true}, []bool{p.holdBack(chains[1]), p.holdBack(chains[2]), p.holdBack(chains[3])})
	p.mu.Lock()
	defer p.mu.Unlock()
	p.moveWindow(1)
	require.Equal(t, chains[2:3], p.workers.sliceable.chains)
}

func TestASliceHasItsFirstRecordAlsoWhenOffsetsBeginAgain(t *testing.T) {
	t.Parallel()
	p, chains := withOffsets(1000, 0, 1, 2)
	_, parts := p.gather(chains[0], 2)
	require.Len(t, parts, 1)
}
