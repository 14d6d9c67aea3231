package engine

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"
)

func TestAReleasedFollowerThatCrashesRelaysIsNotSentAgain(t *testing.T) {
	e := testEngine()
	e.Adopt(Claimed{Frontier: Frontier{"1:1:", 9}, Keys: []KeyRow{{OrderKey: keyA}}, Takeovers: GuardAfter, Suspect: 1, SuspectTries: crashTries})
	readFollowers(t, e, false, follower(1, 1), follower(2, 2))
	require.Nil(t, e.NextBatch(someTime))
	require.Nil(t, e.NextBatch(someTime), "the next event of its key waits")
	require.Equal(t, []string{"1"}, parkedIDs(e))
}

// takenOver returns an engine with a shard that has no parked events, and whose last owners have died without progress.
func takenOver(times int) *Engine {
	e := testEngine()
	e.Adopt(Claimed{Frontier: Frontier{"1:1:", 9}, Takeovers: times})
	e.DueAt = time.Time{}
	return e
}

func TestTheGuardWaitsForTheLateEventsOfTheFirstRead(t *testing.T) {
	e := takenOver(GuardAfter)
	require.Nil(t, e.NextBatch(someTime))
	late := testItem(3, "a")
	late.Late = true
	reads(t, e, "T1", late)
	require.True(t, batch(t, e, someTime, "3").Suspect)
}

func TestAShardCountsAsIdleOnlyAfterAReadHasFoundNothing(t *testing.T) {
	e := takenOver(1)
	reads(t, e, "T1", testItem(10, "a"))
	end(e, batch(t, e, someTime, "10"), nil)
	settleAll(e)
	require.Nil(t, e.NextBatch(someTime))
	require.False(t, e.StoreNow())
	reads(t, e, "T2")
	require.Nil(t, e.NextBatch(someTime))
	require.True(t, e.StoreNow())
}
