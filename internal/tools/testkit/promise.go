package testkit

import (
	"testing"
)

// Broken is in the output of each test that has seen a promise of the product broken. Such a failure is never put down to chance.
const Broken = "an event was lost, duplicated or reordered"

// Promise is the test for assertions about the events themselves, once nothing is under way any more: that each is there, once, and in
// order. If one of them fails, .ci/run fails at once; other failed tests run a second time.
//
//	require.ElementsMatch(testkit.Promise(t), published, effects)
func Promise(t testing.TB) testing.TB { return promise{t} }

type promise struct{ testing.TB }

func (p promise) Errorf(format string, args ...any) {
	p.Helper()
	p.TB.Errorf(Broken+": "+format, args...)
}
