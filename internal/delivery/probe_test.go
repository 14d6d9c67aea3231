package delivery_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/delivery/probe"
)

func TestEachErrorHasOneProbeAtATime(t *testing.T) {
	var probes probe.Set
	now := time.Now()
	require.True(t, probes.Apply("down", "a", now, time.Second))
	require.False(t, probes.Apply("down", "b", now, time.Second))
	require.True(t, probes.Apply("unknown customer", "c", now, time.Second))
	require.True(t, probes.Apply("down", "a", now, time.Second), "the database's clock is ahead")
	require.True(t, probes.Apply("down", "b", now.Add(time.Second), time.Second), "another process has got the probe's round")
	require.False(t, probes.Apply("down", "a", now.Add(time.Second), time.Second))
}

func TestALaterFaultReplacesAProbeWithLongPauses(t *testing.T) {
	var probes probe.Set
	now := time.Now()
	require.True(t, probes.Apply("down", "old", now, time.Minute))
	require.False(t, probes.Apply("down", "nearly as old", now, 40*time.Second))
	require.True(t, probes.Apply("down", "new", now, time.Second))
	require.False(t, probes.Apply("down", "as new", now, time.Second))
}

func TestErrorsThatAllDifferHaveFewProbes(t *testing.T) {
	var probes probe.Set
	now, chosen := time.Now(), 0
	for n := range 1000 {
		if probes.Apply(fmt.Sprint("error ", n), fmt.Sprint(n), now, time.Minute) {
			chosen++
		}
	}
	require.Equal(t, 8, chosen)
	require.True(t, probes.Apply("down", "new", now, time.Second), "a later fault still gets one")
}

func TestAWaveGrowsUnlessManyOfItsRoundsFail(t *testing.T) {
	var wave probe.Wave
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
	var recoveries probe.Recoveries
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
