package inbox_test

import (
	"testing"
	"testing/synctest"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/inbox/internal/slots"
)

func TestParkedEventsLeaveSlotsToNewEventsAndOtherConsumers(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &slots.Pool{}
		p.AddReplays("view")
		parked := askFor(t.Context(), p, "mail", slots.Retry, limit, limit)
		require.Len(t, parked, 2)
		arriving := ask(t.Context(), p, "mail", 2)
		require.Len(t, arriving, 1)
		release(arriving)
		require.Len(t, arriving, 1, "it overtakes the parked events that wait")
		release(parked)
		require.Len(t, parked, 2)
		require.Len(t, ask(t.Context(), p, "view", 1), 1)
	})
}

func TestRetriesTakeThreeQuartersOfTheSlots(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		p := &slots.Pool{}
		require.Len(t, askFor(t.Context(), p, "mail", slots.Retry, 30, 22), 16)
		require.Len(t, askFor(t.Context(), p, "mail", slots.Ordinary, 30, 22), 6)
	})
}

func TestHangingRetriesLeaveASlotToTheParkedEventsOfAnotherConsumer(t *testing.T) {
	for _, arriving := range []int{0, 1} {
		synctest.Test(t, func(t *testing.T) {
			const size = 8
			p := &slots.Pool{}
			require.Len(t, askFor(t.Context(), p, "billing", slots.Ordinary, arriving, size), arriving)
			p.AddReplays("billing")
			askFor(t.Context(), p, "mail", slots.Retry, 2*size, size)
			for range 3 {
				parked := askFor(t.Context(), p, "billing", slots.Retry, 1, size)
				require.Len(t, parked, 1)
				release(parked)
			}
		})
	}
}
