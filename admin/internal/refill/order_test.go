package refill_test

import (
	"strconv"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/admin/internal/refill"
)

func TestScheduledEventsTakeThePlaceOfTheirSending(t *testing.T) {
	key, other := new("a"), new("b")
	events := []refill.Event{ // as they were sent
		{ID: "first", Key: key, Position: 3, SentAt: 10},
		{ID: "sooner", Key: key, Position: 2, SentAt: 20, Scheduled: true},
		{ID: "later", Key: key, Position: 1, SentAt: 30, Scheduled: true},
		{ID: "second", Key: key, Position: 4, SentAt: 40},
		{ID: "same batch", Key: key, Position: 5, SentAt: 40, Scheduled: true},
		{ID: "third", Key: key, Position: 6, SentAt: 40},
		{ID: "another key", Key: other, Position: 7, SentAt: 11},
	}
	var order refill.Order
	for _, e := range events {
		order.Add(e)
	}
	require.True(t, order.Sort())
	order.Pass(events)
	order.Settle()
	for i, e := range events[1:] {
		require.Less(t, order.Place(events[i]), order.Place(e), e.ID)
	}
}

func TestKeysAreCountedExactlyAtFirstAndThenClosely(t *testing.T) {
	var keys refill.Distinct
	for n := range 200_000 {
		keys.Add(strconv.Itoa(n / 2))
	}
	require.EqualValues(t, 100_000, keys.Count())
	for n := range 300_000 {
		keys.Add(strconv.Itoa(n))
	}
	require.InEpsilon(t, 300_000, keys.Count(), 0.03)
}
