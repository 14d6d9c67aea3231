package outbox

import (
	"math/rand/v2"
	"strconv"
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
	f.playAt(func() time.Duration { return interval }, length)
}

// playRandom plays events that arrive at random times, and returns the reads a second.
func (f *flow) playRandom(rate int) float64 {
	const seconds = 100
	random := rand.New(rand.NewPCG(1, 2))
	f.playAt(func() time.Duration { return time.Duration(random.ExpFloat64() * float64(time.Second) / float64(rate)) }, seconds*time.Second)
	return float64(f.reads) / seconds
}

func (f *flow) playAt(interval func() time.Duration, length time.Duration) {
	next := f.now
	for end := f.now.Add(length); f.now.Before(end); f.reads++ {
		found := 0
		for ; !next.After(f.now); next = next.Add(interval()) {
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

func newFlow() *flow { return &flow{pause: tightPoll, now: time.Unix(1_000_000, 0)} }

func TestADenseFlowSharesReadsAndReceipts(t *testing.T) {
	f := newFlow()
	f.play(2*time.Millisecond, 4*time.Second)
	require.Less(t, f.reads, 400, "for 2,000 events")
	require.True(t, f.gathering)
	require.True(t, f.gathersReceipts(f.now))

	require.Equal(t, tightPoll, f.after(0, f.now, time.Second), "a commit after the flow's end may not notify")
	require.False(t, f.gathering)
}

func TestThePauseFollowsTheRate(t *testing.T) {
	for rate, pause := range map[int]int{150: 8, 200: 8, 250: 8, 400: 25, 600: 20, 10_000: 20} {
		f, interval := newFlow(), time.Second/time.Duration(rate)
		f.play(interval, 100*time.Second)
		require.InDelta(t, pause, 100_000/float64(f.reads), 1, "milliseconds between reads, at %d events a second", rate)
	}
}

// Chance must not make a dense flow count as light, and a light flow must not need a read for each event.
func TestTheReadsOfEventsAtRandomTimes(t *testing.T) {
	for rate, reads := range map[int]float64{5: 13, 50: 53, 200: 125, 400: 38, 600: 47, 900: 50, 10_000: 50} {
		t.Run(strconv.Itoa(rate), func(t *testing.T) {
			require.InEpsilon(t, reads, newFlow().playRandom(rate), 0.05, "reads a second")
		})
	}
}

func TestALightFlowOutlastsAFewEmptyReads(t *testing.T) {
	f := newFlow()
	f.play(5*time.Millisecond, time.Second)
	pause := f.after(2, f.now, time.Second)
	var waited time.Duration
	for f.gathering {
		waited += pause
		pause = f.after(0, f.now.Add(waited), time.Second)
	}
	require.Equal(t, 64*time.Millisecond, waited)
	require.Equal(t, tightPoll, pause, "a commit after the flow's end may not notify")
}

func TestAnIdleRelayReadsOnceInEachPollInterval(t *testing.T) {
	f := newFlow()
	f.play(5*time.Millisecond, time.Second)
	f.play(time.Hour, 2*time.Second)
	f.reads = 0
	f.play(time.Hour, 100*time.Second)
	require.InDelta(t, 100, f.reads, 5)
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
	for _, step := range []time.Duration{6 * time.Millisecond, 8 * time.Millisecond, 9 * time.Millisecond, 12 * time.Millisecond} {
		f := newFlow()
		var waited time.Duration
		for range 1000 {
			waited += f.awaitEvent(step) - step
		}
		require.Less(t, waited, 1000*step/15, "for 1,000 steps of %s", step)
	}
}

// awaitEvent plays a read that finds one event, and the empty reads until the next event, which commits after step. It returns the
// time until the read that will find it.
func (f *flow) awaitEvent(step time.Duration) time.Duration {
	began, committed := f.now, f.now.Add(step)
	for found := 1; f.now.Before(committed); found = 0 {
		f.now = f.now.Add(f.after(found, f.now, time.Second))
		if !f.gathering {
			f.now = committed // the commit wakes the relay
		}
	}
	return f.now.Sub(began)
}

func TestGatheringKeepsAShortPollInterval(t *testing.T) {
	f := newFlow()
	f.play(time.Millisecond, time.Second)
	require.Equal(t, 10*time.Millisecond, f.after(10, f.now, 10*time.Millisecond))

	light := newFlow()
	light.play(5*time.Millisecond, time.Second)
	require.Equal(t, 2*time.Millisecond, light.after(2, light.now, 2*time.Millisecond))
}
