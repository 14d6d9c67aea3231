package outbox

import (
	"sync"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"
)

func TestAnObservationFallsIntoTheFirstBucketThatHoldsIt(t *testing.T) {
	h := newHistogram([]float64{1, 10})
	var writers sync.WaitGroup
	for range 4 {
		writers.Go(func() {
			for range 100 {
				for _, value := range []float64{0, 1, 1.5, 10, 11} {
					h.observe(value)
				}
			}
		})
	}
	writers.Wait()
	s := h.snapshot()
	require.Equal(t, []uint64{800, 800, 400}, s.Counts)
	require.InDelta(t, 400*23.5, s.Sum, 1e-6)
}

// deaf is a logger that takes a message and does not return.
type deaf struct {
	watermill.NopLogger
	heard, release chan struct{}
}

func (d deaf) Info(string, watermill.LogFields) {
	select {
	case d.heard <- struct{}{}:
	default:
	}
	<-d.release
}
func (d deaf) With(watermill.LogFields) watermill.LoggerAdapter { return d }
