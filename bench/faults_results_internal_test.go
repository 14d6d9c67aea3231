package main

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestTheVerdictOnFaults(t *testing.T) {
	var all []int64
	for n := range int64(faultEvents) {
		all = append(all, n)
	}
	for name, c := range map[string]struct {
		fault          string
		effects        []int64
		poisoned, code int
	}{
		"each once":             {effects: all},
		"a probe":               {effects: slices.Concat(all, []int64{-1})},
		"another key overtakes": {effects: slices.Concat([]int64{1, 0}, all[2:])},
		"lost":                  {effects: all[1:], code: codeTrouble},
		"doubled":               {effects: slices.Concat(all, all[:1]), code: codeTrouble},
		"a doubled probe":       {effects: slices.Concat(all, []int64{-1, -1}), code: codeTrouble},
		"too large, accepted":   {fault: largeEvent, effects: all, code: codeTrouble},
		"reordered":             {effects: slices.Concat(all[1:], all[:1]), code: codeTrouble},
		"given up":              {effects: all, poisoned: 1, code: codeTrouble},
	} {
		t.Run(name, func(t *testing.T) {
			o := faultOutcome{Fault: c.fault, Poisoned: c.poisoned}
			o.conclude(c.effects)
			of := func(contender string) faultResults {
				return faultResults{Results: []faultResult{{Contender: contender, Outcomes: []faultOutcome{o}}}}
			}
			require.Equal(t, c.code, present(options{timeout: patience}, func(context.Context) (report, error) { return of(nameOneShard), nil }))
			require.False(t, of(nameQueueTable).trouble())
		})
	}
}

func TestARowTellsDelayedPoisonedAndLostEventsApart(t *testing.T) {
	o := faultOutcome{Fault: "f", Meanwhile: new(70), Unaided: 90, WaitSeconds: 3, Poisoned: 7, Remedy: "r", Handled: 96, Lost: 4, Duplicated: 2, Reordered: 1}
	require.Equal(t, strings.Fields("f c 90 20 (3 s) 7 6 4 2 1 r"), strings.Fields(o.row("c")))
}

func TestFaultsRefusesBadFlags(t *testing.T) {
	for _, args := range []string{"--faults flood", "--contenders river", "--duration 0s", "kill"} {
		_, err := parseFaults(strings.Fields(args))
		require.Error(t, err, args)
	}
}
