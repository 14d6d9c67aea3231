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
		"duplicated":            {effects: slices.Concat(all, all[:1]), code: codeTrouble},
		"a duplicated probe":    {effects: slices.Concat(all, []int64{-1, -1}), code: codeTrouble},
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
			require.Equal(t, c.code, present(options{timeout: patience}, func(context.Context) (report, error) { return of(nameMillrace), nil }))
			require.False(t, of(nameQueueTable).trouble())
		})
	}
}

func TestARowTellsDelayedPoisonedAndLostEventsApart(t *testing.T) {
	o := faultOutcome{Fault: "f", Meanwhile: new(70), Unaided: 90, WaitSeconds: 3, Poisoned: 7, Remedy: "r", Handled: 96, Lost: 4, Duplicated: 2, Reordered: 1}
	require.Equal(t, strings.Fields("f c 90 20 (3 s) 7 6 4 2 1 r"), strings.Fields(o.row("c")))
}

func TestFaultsRefusesBadFlags(t *testing.T) {
	for _, args := range []string{
		"--faults flood", "--contenders river", "--duration 0s", "kill",
		"--backlog-events 0", "--faults kill-alone --contenders " + nameMillrace, "--faults kill --contenders " + nameSQL,
	} {
		_, err := parseFaults(strings.Fields(args))
		require.Error(t, err, args)
	}
}

func TestEachContenderMeetsOnlyTheFaultsOfItsBroker(t *testing.T) {
	allOnKafka, allAlone := []string{nameDefaultTable, nameQueueTable, nameNoPoison, nameMillrace}, []string{nameSQL, nameAlone}
	for args, want := range map[string][2][]string{
		"":                             {allOnKafka, allAlone},
		"--faults kill":                {allOnKafka, nil},
		"--faults backlog-alone":       {nil, allAlone},
		"--contenders " + nameMillrace: {{nameMillrace}, nil},
	} {
		o, err := parseFaults(strings.Fields(args))
		require.NoError(t, err, args)
		onKafka, alone := o.cast()
		require.Equal(t, want, [2][]string{onKafka, alone}, args)
	}
}

func TestABacklogIsJudgedForEachConsumerAndOnlyOnMillrace(t *testing.T) {
	twoEventsForTwoConsumers := expectation{effects: 4, keys: 2}
	for name, c := range map[string]struct {
		effects []int64
		trouble bool
	}{
		"a consumer is ahead": {effects: []int64{1, 3, 0, 2}},
		"lost":                {effects: []int64{0, 1, 2}, trouble: true},
		"duplicated":          {effects: []int64{0, 1, 2, 3, 3}, trouble: true},
		"reordered":           {effects: []int64{0, 3, 2, 1}, trouble: true},
	} {
		var o faultOutcome
		o.compare(c.effects, twoEventsForTwoConsumers)
		of := func(contender string) faultResults {
			return faultResults{Alone: []faultResult{{Contender: contender, Outcomes: []faultOutcome{o}}}}
		}
		require.Equal(t, c.trouble, of(nameAlone).trouble(), name)
		require.False(t, of(nameSQL).trouble(), name)
	}
}

func TestARowOnPostgreSQLAloneHasTheWaitAndThePeak(t *testing.T) {
	o := faultOutcome{Fault: "f", Handled: 96, WaitSeconds: 3.14, Lost: 4, Duplicated: 2, Reordered: 1}
	require.Equal(t, strings.Fields("f c 96 3.1 - 4 2 1"), strings.Fields(o.aloneRow("c")))
	o.PeakMiB = 60.2
	require.Equal(t, strings.Fields("f c 96 3.1 60 4 2 1"), strings.Fields(o.aloneRow("c")))
}
