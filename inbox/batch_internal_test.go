package inbox

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// Only the first waiting event has a timer. If that event leaves, the next event must not wait for ever.
func TestAnEventDepartsInTimeWhenTheOneBeforeItHasLeft(t *testing.T) {
	b, err := NewBatch(nil, BatchConfig{Size: 60, Wait: 200 * time.Millisecond})
	require.NoError(t, err)
	first, second := newMember(t.Context(), Event{ID: "a"}, Limits{}), newMember(t.Context(), Event{ID: "b"}, Limits{})
	second.since = first.since.Add(200 * time.Millisecond)
	b.join(first)
	b.join(second)
	b.leave(first)
	select {
	case <-second.settled: // alone, so that no database is needed
	case <-time.After(20 * time.Second):
		require.Fail(t, "the second still waits")
	}
}

func TestALoneEventStartsWithoutATimerAndOthersGatherBehindThreeTransactions(t *testing.T) {
	b, err := NewBatch(nil, BatchConfig{Size: 60})
	require.NoError(t, err)
	for range batchesAtOnce {
		require.True(t, b.startSingle())
	}
	require.False(t, b.startSingle())
	b.endSingle()

	next := newMember(t.Context(), Event{ID: "a"}, Limits{})
	next.since = next.since.Add(time.Hour) // no timer can start it
	b.join(next)
	select {
	case <-next.settled:
	case <-time.After(20 * time.Second):
		require.Fail(t, "the event waits although a transaction has ended")
	}
}
