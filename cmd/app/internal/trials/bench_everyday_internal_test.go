package trials

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/cmd/app/internal/trials/bench"
)

func TestEverydayComparesWithinEachRound(t *testing.T) {
	round := func(application, millrace, watermill float64) []bench.SteadyRun {
		return []bench.SteadyRun{
			{System: bench.SystemApplication, PostgresCPU: &application},
			{System: bench.SystemMillrace, PostgresCPU: &millrace},
			{System: bench.SystemWatermill, PostgresCPU: &watermill, Reordered: 1},
		}
	}
	r := newEverydayReport([][]bench.SteadyRun{round(100, 700, 500), round(200, 1000, 1000), round(100, 600, 350)})
	require.Equal(t, "600 µs (500 to 800)", r.Systems[0].PostgresCPU.text("%.0f", " µs"))
	require.Equal(t, &spread{Median: 1.5, Min: 1, Max: 2}, r.Systems[0].Ratio)
	require.Equal(t, &spread{Median: 700, Min: 600, Max: 1000}, r.Systems[0].TotalPostgresCPU)
	require.Equal(t, &spread{Median: 1.4, Min: 1, Max: 1.714}, r.Systems[0].TotalRatio)
	require.NoError(t, r.trouble())

	alone := round(100, 700, 0)[:2]
	alone[1].Duplicated = 1
	r = newEverydayReport([][]bench.SteadyRun{alone})
	require.Nil(t, r.Systems[0].Ratio)
	require.Nil(t, r.Systems[0].TotalRatio)
	require.Error(t, r.trouble())
}
