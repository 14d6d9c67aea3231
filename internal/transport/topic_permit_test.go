package transport_test

import (
	"context"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/base/stopsignal"
	"github.com/millrace-go/millrace/internal/transport"
)

// attempt waits for a permit beside its test.
type attempt struct{ answer chan func() }

func begin(ctx context.Context, permit *transport.TopicPermit, parked bool) attempt {
	a := attempt{make(chan func(), 1)}
	go func() { a.answer <- permit.Take(ctx, parked) }()
	synctest.Wait()
	return a
}

func (a attempt) waits() bool {
	synctest.Wait()
	return len(a.answer) == 0
}

// end fails the test unless the attempt has the permit.
func (a attempt) end(t *testing.T) {
	t.Helper()
	require.False(t, a.waits())
	(<-a.answer)()
}

func reading() *transport.TopicPermit {
	permit := transport.NewTopicPermit()
	permit.Enter()
	return permit
}

func TestNewEventsGoFirstAndParkedOnesInTheirOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		permit := reading()
		running, second, third := begin(t.Context(), permit, true), begin(t.Context(), permit, true), begin(t.Context(), permit, true)
		arriving := begin(t.Context(), permit, false)
		require.True(t, arriving.waits())
		running.end(t)
		require.True(t, second.waits())
		arriving.end(t)
		require.True(t, third.waits())
		second.end(t)
		third.end(t)
	})
}

func TestAShortBacklogKeepsThePermitBetweenItsSlowEvents(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		permit := reading()
		permit.Moved(true)
		parked := begin(t.Context(), permit, true)
		for left := 2; left >= 0; left-- {
			arriving := begin(t.Context(), permit, false)
			<-time.After(1500 * time.Millisecond)
			arriving.end(t)
			require.True(t, parked.waits())
			require.True(t, permit.State().Yields)
			permit.Moved(left > 0)
		}
		parked.end(t)
	})
}

func TestParkedEventsGetAFifthOfTheTimeInABacklogThatNeverEnds(t *testing.T) {
	for _, takes := range []time.Duration{100 * time.Millisecond, 5 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			const total = 1000 * time.Second
			ctx, stop := context.WithTimeout(t.Context(), total)
			defer stop()
			permit := reading()
			permit.Moved(true)
			var parkedTime time.Duration
			var retries sync.WaitGroup
			retries.Go(func() {
				for give := permit.Take(ctx, true); give != nil; give = permit.Take(ctx, true) {
					<-time.After(takes)
					parkedTime += takes
					if give(); ctx.Err() != nil {
						return
					}
				}
			})
			for ctx.Err() == nil {
				give := permit.Take(t.Context(), false)
				<-time.After(100 * time.Millisecond)
				give()
				permit.Moved(true)
			}
			retries.Wait()
			require.InDelta(t, 0.2, parkedTime.Seconds()/total.Seconds(), 0.01)
		})
	}
}

// A team's own lock in front of Middleware keeps new events away while a parked one waits.
func TestALongBacklogKeepsNoFreePermitFromAParkedEvent(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		permit := reading()
		beforeTheBacklog := begin(t.Context(), permit, true)
		<-time.After(time.Hour)
		beforeTheBacklog.end(t)
		permit.Moved(true)
		<-time.After(time.Minute)
		permit.Moved(true)
		begin(t.Context(), permit, true).end(t)
	})
}

func TestAnEventThatFailsInItsPlaceDoesNotKeepThePermit(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		permit := reading()
		permit.Moved(true)
		parked := begin(t.Context(), permit, true)
		for range 4 {
			require.True(t, parked.waits())
			begin(t.Context(), permit, false).end(t)
			<-time.After(300 * time.Millisecond)
		}
		parked.end(t)
	})
}

func TestAProcessThatLosesItsTopicBeginsNoParkedEventUnlessItStandsIn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		permit := reading()
		running, waiting := begin(t.Context(), permit, true), begin(t.Context(), permit, true)
		permit.Leave()
		require.Nil(t, <-waiting.answer)
		vacated := permit.Vacated()
		select {
		case <-vacated:
			t.Fatal("the topic can move while a handler runs")
		default:
		}
		running.end(t)
		<-vacated
		permit.StandIn(true)
		begin(t.Context(), permit, true).end(t)
	})
}

func TestAStoppedDeliveryLeavesItsPlaceToTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		permit := reading()
		ctx, stop := context.WithCancel(t.Context())
		running, arriving, first := begin(t.Context(), permit, true), begin(ctx, permit, false), begin(ctx, permit, true)
		second := begin(t.Context(), permit, true)
		stop()
		require.Nil(t, <-arriving.answer)
		require.Nil(t, <-first.answer)
		running.end(t)
		second.end(t)
	})
}

func TestALiftedPermitLimitsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		permit := transport.NewTopicPermit()
		running, waiting := begin(t.Context(), permit, false), begin(t.Context(), permit, false)
		permit.Lift()
		waiting.end(t)
		begin(t.Context(), permit, true).end(t)
		running.end(t)
		require.Zero(t, permit.State())
	})
}

func TestAShutdownEndsTheWaitBehindARunningHandler(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		permit, stopping := reading(), make(chan struct{})
		begin(t.Context(), permit, true)
		waiting := begin(stopsignal.With(t.Context(), stopping), permit, false)
		close(stopping)
		require.False(t, waiting.waits())
		require.Nil(t, <-waiting.answer)
	})
}

func TestAProcessThatGetsItsTopicWakesItsParkedEventsAndNoLongerStandsIn(t *testing.T) {
	permit := transport.NewTopicPermit()
	permit.StandIn(true)
	permit.Enter()
	require.Len(t, permit.Opened(), 1)
	permit.Leave()
	require.Nil(t, permit.Take(t.Context(), true))
}
