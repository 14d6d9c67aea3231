package outbox

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

// flow plays reads against events that arrive at a fixed interval. Unless it gathers, the relay is woken by each event.
type flow struct {
	pace
	now   time.Time
	reads int
}

func (f *flow) play(interval, length time.Duration) {
	next := f.now
	for end := f.now.Add(length); f.now.Before(end); f.reads++ {
		found := 0
		for ; !next.After(f.now); next = next.Add(interval) {
			found++
		}
		if found > 0 && !f.gathering {
			f.wake(f.now)
		}
		f.begin()
		pause := f.after(found, f.now, time.Second)
		if !f.gathering {
			pause = min(pause, max(next.Sub(f.now), tightPoll))
		}
		f.now = f.now.Add(pause)
	}
}

func newFlow() *flow { return &flow{pace: pace{pause: tightPoll}, now: time.Unix(1_000_000, 0)} }

func TestASteadyFlowSharesReadsAndReceipts(t *testing.T) {
	f := newFlow()
	f.play(5*time.Millisecond, 10*time.Second)
	require.Less(t, f.reads, 400, "for 2,000 events")
	require.True(t, f.gathering)
	require.True(t, f.gathersReceipts(f.now))

	require.Equal(t, tightPoll, f.after(0, f.now, time.Second), "a commit after the flow's end may not notify")
	require.False(t, f.gathering)
}

func TestOnlyADenseFlowIsReadMoreOften(t *testing.T) {
	for rate, pause := range map[int]int{100: 35, 200: 35, 400: 25, 600: 20, 10_000: 20} {
		f, interval := newFlow(), time.Second/time.Duration(rate)
		f.play(interval, 100*time.Second)
		require.InDelta(t, pause, 100_000/float64(f.reads), 1, "milliseconds between reads, at %d events a second", rate)
	}
}

func TestASlowFlowSharesOnlyReceipts(t *testing.T) {
	f := newFlow()
	f.play(50*time.Millisecond, 10*time.Second)
	require.False(t, f.gathering)
	require.True(t, f.gathersReceipts(f.now))
	require.False(t, f.gathersReceipts(f.now.Add(time.Second)))
}

func TestAQuietFlowNeedsAtMostTwoReadsForEachEvent(t *testing.T) {
	for _, interval := range []time.Duration{45 * time.Millisecond, 55 * time.Millisecond, 100 * time.Millisecond} {
		f := newFlow()
		f.play(interval, 200*interval)
		require.LessOrEqual(t, f.reads, 400, "for 200 events, one every %s", interval)
	}
}

func TestAWakeUpIsFollowedByReadsForCommitsThatDidNotNotify(t *testing.T) {
	for found := range 2 { // the event may belong to another relay
		f := newFlow()
		f.pause = time.Second
		f.wake(f.now)
		f.begin()
		require.Equal(t, 50*time.Millisecond, f.after(found, f.now, time.Second))
		require.Equal(t, 100*time.Millisecond, f.after(0, f.now, time.Second))
		require.Equal(t, 10*time.Millisecond, f.after(1, f.now, 10*time.Millisecond), "PollInterval is the limit")
	}
}

func TestAWakeUpDuringAReadIsNotLost(t *testing.T) {
	f := newFlow()
	f.begin()
	f.wake(f.now)
	require.Equal(t, tightPoll, f.after(1, f.now, time.Second))
}

func TestARelayPollsQuicklyWhenWakeUpsHaveStopped(t *testing.T) {
	f := newFlow()
	f.play(50*time.Millisecond, time.Second)
	require.Equal(t, tightPoll, f.after(1, f.now.Add(time.Second), time.Second))
}

func TestOneLargeTransactionIsNoFlow(t *testing.T) {
	f := newFlow()
	require.Equal(t, tightPoll, f.after(5000, f.now, time.Second))
	require.False(t, f.gathersReceipts(f.now))
}

// In a chain, a handler writes the next event. Waiting for more events would only slow it down.
func TestAChainOfEventsIsRarelyMadeToWait(t *testing.T) {
	f, waits := newFlow(), 0
	for range 1000 {
		f.now = f.now.Add(max(f.after(1, f.now, time.Second), 8*time.Millisecond))
		if f.gathering {
			waits++
		}
	}
	require.Less(t, waits, 25)
}

func TestGatheringKeepsAShortPollInterval(t *testing.T) {
	f := newFlow()
	f.play(time.Millisecond, time.Second)
	require.Equal(t, 10*time.Millisecond, f.after(10, f.now, 10*time.Millisecond))
}
