package main

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestQueuesAreComparedWithinEachRun(t *testing.T) {
	runs := func(rates ...float64) []queueFigures {
		all := make([]queueFigures, len(rates))
		for i, rate := range rates {
			all[i].EventsPerSecond = rate
		}
		return all
	}
	r := queueResults{BacklogOnly: true, Results: []queueResult{
		{Contender: "ours", Runs: runs(300, 400, 900)}, {Contender: "theirs", Runs: runs(100, 400, 200)},
	}}
	r.relate([]queueContender{{name: "ours", peers: []string{"theirs", "absent"}}, {name: "theirs"}})
	require.Equal(t, []queueRatio{{Contender: "ours", Peer: "theirs", EventsPerSecond: []float64{3, 1, 4.5}}}, r.Ratios)
	var shown strings.Builder
	require.NoError(t, r.show(&shown))
	require.Contains(t, shown.String(), "3.00 (1.00 to 4.50)", "the ratio of the medians would be 2")
}

func TestARateThatWritesNoEventIsRefused(t *testing.T) {
	for _, flags := range []string{"--rate 0", "--rate -1", "--rate 1 --duration 500ms", "--rate 2000000000"} {
		_, err := parseQueues(strings.Fields(flags))
		require.Error(t, err, flags)
	}
}

func TestEventsHaveAboutTheChosenSize(t *testing.T) {
	for args, size := range map[string]int{"": payloadBytes, "--payload-bytes 20000": 20_000} {
		o, err := parseQueues(strings.Fields(args))
		require.NoError(t, err)
		turn := queueTurn{options: o}
		msg, err := turn.newChange(0).message()
		require.NoError(t, err)
		require.InDelta(t, size, len(msg.Payload), 10, args)
	}
	_, err := parseQueues(strings.Fields("--payload-bytes 10"))
	require.ErrorContains(t, err, "payload-bytes: 10 is not between")
}
