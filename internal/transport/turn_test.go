package transport_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/transport"
)

// attempt waits for a turn beside its test.
type attempt struct{ answer chan func() }

func begin(ctx context.Context, turn *transport.Turn, parked bool) attempt {
	a := attempt{make(chan func(), 1)}
	go func() { a.answer <- turn.Take(ctx, parked) }()
	synctest.Wait()
	return a
}

func (a attempt) waits() bool {
	synctest.Wait()
	return len(a.answer) == 0
}

// end fails the test unless the attempt has the turn.
func (a attempt) end(t *testing.T) {
	t.Helper()
	require.False(t, a.waits())
	(<-a.answer)()
}

func reading() *transport.Turn {
	turn := transport.NewTurn()
	turn.Enter()
	return turn
}

func TestNewEventsGoFirstAndParkedOnesInTheirOrder(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turn := reading()
		running, second, third := begin(t.Context(), turn, true), begin(t.Context(), turn, true), begin(t.Context(), turn, true)
		arriving := begin(t.Context(), turn, false)
		require.True(t, arriving.waits())
		running.end(t)
		require.True(t, second.waits())
		arriving.end(t)
		require.True(t, third.waits())
		second.end(t)
		third.end(t)
	})
}

func TestABacklogKeepsTheTurnBetweenItsEventsHoweverSlowTheyAre(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turn := reading()
		turn.Moved(true)
		parked := begin(t.Context(), turn, true)
		for left := 2; left >= 0; left-- {
			arriving := begin(t.Context(), turn, false)
			<-time.After(time.Minute)
			arriving.end(t)
			require.True(t, parked.waits())
			require.True(t, turn.State().Yields)
			turn.Moved(left > 0)
		}
		parked.end(t)
	})
}

func TestAnEventThatFailsInItsPlaceDoesNotKeepTheTurn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turn := reading()
		turn.Moved(true)
		parked := begin(t.Context(), turn, true)
		for range 4 {
			require.True(t, parked.waits())
			begin(t.Context(), turn, false).end(t)
			<-time.After(300 * time.Millisecond)
		}
		parked.end(t)
	})
}

func TestAProcessThatLosesItsTopicBeginsNoParkedEventUnlessItStandsIn(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turn := reading()
		running, waiting := begin(t.Context(), turn, true), begin(t.Context(), turn, true)
		turn.Leave()
		require.Nil(t, <-waiting.answer)
		vacated := turn.Vacated()
		select {
		case <-vacated:
			t.Fatal("the topic can move while a handler runs")
		default:
		}
		running.end(t)
		<-vacated
		turn.StandIn(true)
		begin(t.Context(), turn, true).end(t)
	})
}

func TestAStoppedDeliveryLeavesItsPlaceToTheNext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turn := reading()
		ctx, stop := context.WithCancel(t.Context())
		running, arriving, first := begin(t.Context(), turn, true), begin(ctx, turn, false), begin(ctx, turn, true)
		second := begin(t.Context(), turn, true)
		stop()
		require.Nil(t, <-arriving.answer)
		require.Nil(t, <-first.answer)
		running.end(t)
		second.end(t)
	})
}

func TestALiftedTurnLimitsNothing(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		turn := transport.NewTurn()
		running, waiting := begin(t.Context(), turn, false), begin(t.Context(), turn, false)
		turn.Lift()
		waiting.end(t)
		begin(t.Context(), turn, true).end(t)
		running.end(t)
		require.Zero(t, turn.State())
	})
}
