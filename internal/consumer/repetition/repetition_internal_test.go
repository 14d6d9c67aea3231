package repetition

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/stretchr/testify/require"
)

// inFakeTime runs a test with an empty memory. Its waits only move the clock.
func inFakeTime(t *testing.T, test func(t *testing.T)) {
	recent, older, window = nil, nil, time.Time{}
	synctest.Test(t, test)
}

func TestAnEventIsReportedAfter30SecondsAndThenEverMoreRarely(t *testing.T) {
	inFakeTime(t, func(t *testing.T) {
		var reports []time.Duration
		for range 300 {
			if failing := Failed(Event{ID: "e-1"}); failing > 0 {
				reports = append(reports, failing)
			}
			<-time.After(time.Second)
		}
		require.Equal(t, []time.Duration{30 * time.Second, time.Minute, 2 * time.Minute, 4 * time.Minute}, reports)
		<-time.After(maxGap)
		require.Zero(t, Failed(Event{ID: "e-1"}))
	})
}

func TestManyFailuresFillNeitherLogNorMemoryAndHideNoLastingOne(t *testing.T) {
	inFakeTime(t, func(t *testing.T) {
		reports := 0
		for second := range 31 {
			require.Equal(t, second == 30, Lasting(Event{ID: "lasting"}))
			for n := range 2000 {
				Failed(Event{Consumer: strconv.Itoa(second), ID: strconv.Itoa(n)})
				if Failed(Event{ID: strconv.Itoa(n)}) > 0 {
					reports++
				}
			}
			<-time.After(time.Second)
		}
		require.Equal(t, maxLines, reports)
		require.LessOrEqual(t, len(recent)+len(older), 2*maxEvents)
		Excuse(Event{ID: "lasting"})
		require.False(t, Lasting(Event{ID: "lasting"}))
	})
}
