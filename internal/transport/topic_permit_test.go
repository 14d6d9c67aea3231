package transport_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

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

func TestABacklogKeepsThePermitBetweenItsEventsHoweverSlowTheyAre(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		permit := reading()
		permit.Moved(true)
		parked := begin(t.Context(), permit, true)
		for left := 2; left >= 0; left-- {
			arriving := begin(t.Context(), permit, false)
			<-time.After(time.Minute)
			arriving.end(t)
			require.True(t, parked.waits())
			require.True(t, permit.State().Yields)
			permit.Moved(left > 0)
		}
		parked.end(t)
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

func TestALiftedTurnLimitsNothing(t *testing.T) {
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
