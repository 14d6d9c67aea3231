package bench_test

import (
	"math"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/trials/bench"
)

func TestASteadyRunHasTheRateOfItsSlowestStage(t *testing.T) {
	t.Parallel()
	const window = 5 * time.Second
	for name, c := range map[string]struct {
		change    func(second float64, m *bench.Moment)
		fixedRate float64
		rate      float64
		limit     string
		flat      bool
	}{
		"all keep pace":             {func(float64, *bench.Moment) {}, 0, 2000, bench.LimitWriters, true},
		"at a fixed rate":           {func(float64, *bench.Moment) {}, 2000, 2000, bench.LimitRate, true},
		"below that rate":           {func(float64, *bench.Moment) {}, 3000, 2000, bench.LimitWriters, false},
		"the relay is full":         {func(_ float64, m *bench.Moment) { m.Written += 2000 }, 0, 2000, bench.LimitRelay, true},
		"the consumer falls behind": {func(s float64, m *bench.Moment) { m.Handled = 1500 * s }, 0, 1500, bench.LimitConsumer, false},
		"the proof falls behind":    {func(s float64, m *bench.Moment) { m.ProofAge = s / 2 }, 2000, 1000, bench.LimitProof, false},
		"nothing is deleted":        {func(s float64, m *bench.Moment) { m.OldestAge = s }, 0, 0, bench.LimitDeletion, false},
		"dead rows stay":            {func(s float64, m *bench.Moment) { m.Bytes = 1e6 * s }, 0, 2000, bench.LimitWriters, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run := bench.Judge(window, c.fixedRate, func(s float64) bench.Moment {
				m := bench.Moment{ // upkeep works in steps
					Written: 2000 * s, Relayed: 2000 * s, Handled: 2000 * s,
					ProofAge: math.Mod(s, 3), OldestAge: min(s, 5+math.Mod(s, 3)), Bytes: 1e6 * min(s, 8),
				}
				c.change(s, &m)
				return m
			})
			require.InDelta(t, c.rate, run.EventsPerSecond, 40)
			require.Equal(t, c.limit, run.Limit)
			require.Equal(t, c.flat, run.Flat)
			require.False(t, run.TooShort)
		})
	}
}

func TestARunWhoseTablesAreStillFillingIsTooShortToJudge(t *testing.T) {
	t.Parallel()
	const faster = 40 // the second from which the machine is faster by half
	written := func(s float64) float64 { return 2000*max(s, 0) + 1000*max(s-faster, 0) }
	steps := func(s, bytes float64) bench.Moment {
		return bench.Moment{Written: written(s), Relayed: written(s), Handled: written(s), ProofAge: 1, OldestAge: min(s, 6), Bytes: bytes}
	}
	for name, c := range map[string]struct {
		window   time.Duration
		at       func(s float64) bench.Moment
		tooShort bool
	}{
		"the rate rises late": {5 * time.Second, func(s float64) bench.Moment { return steps(s, 1000*(written(s)-written(s-11))) }, true},
		"upkeep is late once": {5 * time.Second, func(s float64) bench.Moment {
			m := bench.Moment{Written: 2000 * s, Relayed: 2000 * s, Handled: 2000 * s, OldestAge: min(s, 6), Bytes: 2e6 * min(s, 11)}
			if s > 45 && s < 53 {
				m.OldestAge += s - 45
			}
			m.Bytes += 2e6 * min(max(s-50, 0), 7)
			return m
		}, true},
		"no space has been reused yet": {20 * time.Second, func(s float64) bench.Moment {
			return bench.Moment{Written: 2000 * s, Relayed: 2000 * s, Handled: 2000 * s, OldestAge: min(s, 35), Bytes: 2e6 * min(s, 55)}
		}, true},
		"the size outgrows a rising rate": {5 * time.Second, func(s float64) bench.Moment { return steps(s, 1e4*s*s) }, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			run := bench.Judge(c.window, 0, c.at)
			require.Greater(t, run.SizeGrowth, 0.2)
			require.False(t, run.Flat)
			require.Equal(t, c.tooShort, run.TooShort)
		})
	}
}
