package delivery_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/delivery/scout"
)

func TestEachErrorHasOneScoutAtATime(t *testing.T) {
	var scouts scout.Set
	now := time.Now()
	require.True(t, scouts.Apply("down", "a", now, time.Second))
	require.False(t, scouts.Apply("down", "b", now, time.Second))
	require.True(t, scouts.Apply("unknown customer", "c", now, time.Second))
	require.True(t, scouts.Apply("down", "a", now, time.Second), "the database's clock is ahead")
	require.True(t, scouts.Apply("down", "b", now.Add(time.Second), time.Second), "another process has got the scout's round")
	require.False(t, scouts.Apply("down", "a", now.Add(time.Second), time.Second))
}

func TestALaterFaultReplacesAScoutWithLongPauses(t *testing.T) {
	var scouts scout.Set
	now := time.Now()
	require.True(t, scouts.Apply("down", "old", now, time.Minute))
	require.False(t, scouts.Apply("down", "nearly as old", now, 40*time.Second))
	require.True(t, scouts.Apply("down", "new", now, time.Second))
	require.False(t, scouts.Apply("down", "as new", now, time.Second))
}

func TestErrorsThatAllDifferHaveFewScouts(t *testing.T) {
	var scouts scout.Set
	now, chosen := time.Now(), 0
	for n := range 1000 {
		if scouts.Apply(fmt.Sprint("error ", n), fmt.Sprint(n), now, time.Minute) {
			chosen++
		}
	}
	require.Equal(t, 8, chosen)
	require.True(t, scouts.Apply("down", "new", now, time.Second), "a later fault still gets one")
}

func TestAWaveGrowsUnlessManyOfItsRoundsFail(t *testing.T) {
	var wave scout.Wave
	now := time.Now()
	fail := func(fingerprint string, rounds int) {
		for range rounds {
			wave.Failed(fingerprint)
		}
	}
	fail("down", 100)
	require.Equal(t, 2, wave.Succeeded("down", now), "the fault has just ended")
	fail("unknown customer", 100)
	fail("down", 4)
	require.Equal(t, 2, wave.Succeeded("down", now))
	fail("down", 1)
	require.Equal(t, 1, wave.Succeeded("down", now))
	require.Equal(t, 2, wave.Succeeded("down", now), "four successes make up for a failure")
	fail("down", 100)
	require.Equal(t, 1, wave.Succeeded("down", now))
	require.Equal(t, 2, wave.Succeeded("down", now.Add(time.Minute)), "a later fault has just ended")
}

func TestARecoveryCountsForItsErrorUntilManyOthersFollow(t *testing.T) {
	var recoveries scout.Recoveries
	now := time.Now()
	before := now.Add(-time.Minute)
	recoveries.Note("down", now)
	for range 100 {
		recoveries.Note("timeout", now)
	}
	require.True(t, recoveries.Since("down", before))
	require.False(t, recoveries.Since("down", now))
	require.False(t, recoveries.Since("unknown customer", before))
	for n := range 100 {
		recoveries.Note(fmt.Sprint(n), now)
	}
	require.False(t, recoveries.Since("down", before))
}
