package inbox

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// Only the first waiting event has a timer. If that event leaves, the next event must not wait for ever.
func TestAnEventDepartsInTimeWhenTheOneBeforeItHasLeft(t *testing.T) {
	t.Parallel()
	b, err := NewBatch(nil, BatchConfig{Size: 60, Wait: 200 * time.Millisecond})
	require.NoError(t, err)
	first, second := newMember(t.Context(), Event{ID: "a"}, Limits{}), newMember(t.Context(), Event{ID: "b"}, Limits{})
	second.since = first.since.Add(200 * time.Millisecond)
	b.join(first)
	b.join(second)
	b.leave(first)
	testkit.Await(t, second.settled, 20*time.Second, "the second still waits") // alone, so that no database is needed
}

func TestALoneEventStartsWithoutATimerAndOthersGatherBehindThreeTransactions(t *testing.T) {
	b, err := NewBatch(nil, BatchConfig{Size: 60})
	require.NoError(t, err)
	for range 3 {
		require.True(t, b.startSingle(3))
	}
	require.False(t, b.startSingle(3))
	b.endSingle()

	next := newMember(t.Context(), Event{ID: "a"}, Limits{})
	next.since = next.since.Add(time.Hour) // no timer can start it
	b.join(next)
	testkit.Await(t, next.settled, 20*time.Second, "the event waits although a transaction has ended")
}

func TestAFurtherTransactionWaitsForItsShareOfABacklog(t *testing.T) {
	backlog := &Batch{size: 60, widest: 16, running: 15, sharing: 15 * 30}
	require.False(t, backlog.hasRoom(29))
	require.True(t, backlog.hasRoom(30))
	fewKeys := &Batch{size: 60, widest: 16, single: 15}
	require.True(t, fewKeys.hasRoom(1))
}

func TestLostRacesNarrowBatchesBeforeTheyShrinkThem(t *testing.T) {
	b := &Batch{config: BatchConfig{Size: 60}, size: 60, widest: 16}
	shape := func() [2]int { return [2]int{b.width(), b.size} }
	b.giveWay(30, 16)
	require.Equal(t, [2]int{8, 60}, shape())
	for range 15 {
		b.giveWay(30, 16)
	}
	require.Equal(t, [2]int{3, 60}, shape(), "these batches were open together")
	for range 3 {
		b.giveWay(60, 3)
	}
	require.Equal(t, [2]int{3, 30}, shape())
	for b.size < 60 {
		require.Equal(t, 3, b.width())
		b.resize(b.size, b.size)
	}
	for range 6 * calmBatches {
		b.resize(60, 60)
	}
	require.Equal(t, [2]int{16, 60}, shape())
}

func TestAfterManyLostRacesEventsRunAloneForAWhile(t *testing.T) {
	b, err := NewBatch(nil, BatchConfig{Size: 60})
	require.NoError(t, err)
	for range 15 {
		b.giveWay(b.size, 3)
		require.True(t, b.startSingle(16))
	}
	for range 15 * calmBatches {
		require.Equal(t, 1, b.size)
		require.True(t, b.startSingle(16))
		b.endSingle()
	}
	require.Equal(t, 2, b.size)
}

func TestBatchesThatRunOutOfTimeShrinkUntilTheyFit(t *testing.T) {
	b := &Batch{size: 60, widest: 16}
	b.resize(30, 1)
	require.Equal(t, 45, b.size, "one slow effect changes little")
	for range 16 {
		b.resize(30, 20)
	}
	require.Equal(t, 15, b.size)
}
