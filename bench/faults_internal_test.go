//go:build gate

package main

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFaultsAreCountedFromTheEffectTable(t *testing.T) {
	o, err := parseFaults(strings.Fields("--embedded-kafka --contenders " + nameQueueTable + "," + nameMillrace))
	require.NoError(t, err)
	o.faults = []fault{{"changed rows", func(turn *faultTurn) []step {
		return []step{turn.writeEvents, turn.afterPassingFault, func(ctx context.Context) error {
			return turn.exec(ctx, "delete from effects where n in (0, 1, 2, 3)", "insert into effects (n) values (0), (98), (99)")
		}}
	}}}
	r, err := compareFaults(t.Context(), o, t.Logf)
	require.NoError(t, err)
	require.True(t, r.trouble())
	for _, one := range r.Results {
		got := one.Outcomes[0]
		require.Equal(t, []int{3, 2, 1}, []int{got.Lost, got.Duplicated, got.Reordered}, one.Contender)
	}
}

func TestBothServicesOnPostgreSQLAloneSurviveAKillAndABacklog(t *testing.T) {
	const events = 30
	o, err := parseFaults(strings.Fields(fmt.Sprint("--faults kill-alone,backlog-alone --duration 100ms --backlog-events ", events)))
	require.NoError(t, err)
	r, err := compareFaults(t.Context(), o, t.Logf)
	require.NoError(t, err)
	require.Empty(t, r.Results)
	require.Len(t, r.Alone, 2)
	var shown strings.Builder
	require.NoError(t, r.show(&shown))
	for _, one := range r.Alone {
		kill, backlog := one.Outcomes[0], one.Outcomes[1]
		require.False(t, kill.trouble() || backlog.trouble(), shown.String())
		require.LessOrEqual(t, *kill.Meanwhile, faultEvents/2, "the kill came too late for %s", one.Contender)
		require.Equal(t, events*backlogConsumers, backlog.Handled, one.Contender)
		require.Positive(t, backlog.PeakMiB, one.Contender)
		require.Contains(t, shown.String(), one.Settings)
	}
}
