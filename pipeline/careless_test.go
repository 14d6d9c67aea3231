package pipeline_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestAStopLosesNoEventOfACarelessHandler(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	for name, broker := range carelessBrokers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			otherWays := []*careless{
				{way: "chain"}, {way: "consume"}, {way: "batch"}, {way: "slice"}, {way: "first", parked: true}, {way: "second", parked: true},
			}
			s := newCarelessService(t, broker, append(carelessInBothModes(), otherWays...)...)
			stop := s.start()
			s.beginSlowCalls()
			stop()
			s.start()
			s.requireNoLoss()
			s.requireNoPoisonCopy()
		})
	}
}

func TestAPoisonQueueTakesNoEventWhoseHandlerReturnsOnStopping(t *testing.T) {
	t.Parallel()
	for name, broker := range carelessBrokers {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newCarelessService(t, broker, &careless{way: "first", poisons: true}, &careless{way: "second", poisons: true})
			s.interruption, s.config.CloseTimeout = event.Stopping, patience
			stop := s.start()
			s.beginSlowCalls()
			stop()
			s.start()
			s.requireNoLoss()
			s.requireNoPoisonCopy()
		})
	}
}

// requireNoPoisonCopy checks that no event that came again also has a copy, whose repair would duplicate its effect.
func (s *carelessService) requireNoPoisonCopy() {
	s.t.Helper()
	require.Zero(testkit.Promise(s.t), testkit.Scan[int](s.t, s.db, "select count(*) from millrace.outbox where topic = $1", s.poisoned))
}
