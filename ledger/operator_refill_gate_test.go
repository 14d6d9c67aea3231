//go:build gate

package ledger_test

import (
	"context"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/ledger"
)

func TestARebuiltConsumerTakesEachEventOnceInOrderAlsoWhereTheTopicHasIt(t *testing.T) {
	t.Parallel()
	s := newShop(t, 2)
	s.changes("o", 6, 5)
	s.relay()
	name := s.reader("projection")
	request := ledger.RefillRequest{Consumer: name, Topic: s.topic, By: operator}
	_, err := s.ledger(s.bare()).Refill(t.Context(), request)
	require.ErrorIs(t, err, ledger.ErrNotFound, "not asked for as new")
	request.New = true
	few := int64(29)
	request.Expect = &few
	_, err = s.ledger(s.bare()).Refill(t.Context(), request)
	require.ErrorIs(t, err, inbox.ErrUnexpectedCount)
	request.Expect = nil

	// Meanwhile the consumer reads the topic from its start. These events queue behind the held events and must end up in
	// order.
	l := s.pausing(func() {
		s.effects()
		s.consume(name)
		require.Eventually(t, func() bool {
			return value[int](s, `select count(*) from millrace.inbox where consumer = $1 and state = 'blocked'`, name) == 24
		}, soon, tick)
	})
	report, err := l.Refill(t.Context(), request)
	require.NoError(t, err)
	require.Equal(t, []int64{30, 6, 24}, []int64{report.Found, report.Refilled, report.Present})
	s.has(name, 30)
	s.once(name)
}

func TestAnInterruptedRefillGoesOnWithoutBreakingTheOrder(t *testing.T) {
	t.Parallel()
	s := newShop(t, 1)
	s.changes("o", 5, 6)
	s.change("single", 1)
	s.relay()
	s.expire()
	name := s.reader("projection")
	request := ledger.RefillRequest{Consumer: name, Topic: s.topic, New: true, By: operator}
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	config := s.bare()
	config.OnProgress = func(p ledger.Progress) {
		if p.Pass == ledger.PassRefill && p.Done > 8 {
			cancel()
		}
	}
	_, err := s.ledger(config).Refill(ctx, request)
	require.ErrorIs(t, err, context.Canceled)
	c := s.consume(name)
	report, err := s.ledger(s.bare()).Refill(t.Context(), request)
	require.NoError(t, err)
	require.Positive(t, report.Refilled)
	s.has(name, 31)
	c.stopped()
	s.once(name)
}

// After inbox rows were deleted, a missing row does not prove that the consumer missed the event.
func TestEventsWhoseInboxRowsWereDeletedAreNotRefilled(t *testing.T) {
	t.Parallel()
	for _, mark := range []string{"consumed_until", "restored_until"} {
		t.Run(mark, func(t *testing.T) {
			s := newShop(t, 1)
			s.changes("old", 1, 2)
			s.relay()
			s.exec("update millrace.ledger_control set " + mark + " = clock_timestamp()")
			s.changes("young", 1, 3)
			s.relay()
			name := s.reader("projection")
			s.exec(`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash) values ($1, 'another', 'done', $2, '')`, name, s.topic)
			l, request := s.ledger(s.bare()), ledger.RefillRequest{Consumer: name, Topic: s.topic, By: operator}
			_, err := l.PlanRefill(t.Context(), request)
			require.ErrorIs(t, err, ledger.ErrPurged)
			_, err = l.Refill(t.Context(), request)
			require.ErrorIs(t, err, ledger.ErrPurged)
			require.Equal(t, 1, value[int](s, "select count(*) from millrace.inbox"))

			lost := request
			lost.Ranges = []ledger.OffsetRange{{Partition: 0, From: 2, To: 4}}
			report, err := l.Refill(t.Context(), lost)
			require.NoError(t, err)
			require.EqualValues(t, 3, report.Refilled)
			request.New = true
			report, err = l.Refill(t.Context(), request)
			require.NoError(t, err)
			require.EqualValues(t, 2, report.Refilled)
		})
	}
}
