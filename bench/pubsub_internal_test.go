//go:build gate && full

package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func smallPubSubs(t *testing.T, command string) pubSubResults {
	t.Helper()
	o, err := parsers()[command](strings.Fields("--events 2 --runs 1 --duration 50ms --rtt 1ms --embedded-kafka"))
	require.NoError(t, err)
	r, err := comparePubSubs(t.Context(), o, t.Logf)
	require.NoError(t, err)
	require.Len(t, r.Runs, len(o.contenders))
	require.NoError(t, r.show(t.Output()))
	return r
}

func TestEveryPublisherPaysForTheDistance(t *testing.T) {
	for name, runs := range smallPubSubs(t, "publish").Runs {
		require.Less(t, runs[0][0].Value, 1000.0, "%s: %s", name, runs[0][0].Name)
		require.GreaterOrEqual(t, runs[0][1].Value, 1.0, "%s: %s", name, runs[0][1].Name)
	}
}

func TestEveryChainPaysForTheDistance(t *testing.T) {
	for name, runs := range smallPubSubs(t, "chain").Runs {
		require.Greater(t, runs[0][0].Value, float64(chainHandlers), "%s: %s", name, runs[0][0].Name)
	}
}

func TestEveryServicePaysForTheDistanceFromEndToEnd(t *testing.T) {
	for name, runs := range smallPubSubs(t, "end-to-end").Runs {
		require.Greater(t, runs[0][0].Value, 5.0, "%s: the writer needs four round trips, and the handler needs more", name)
	}
}
