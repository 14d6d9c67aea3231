//go:build gate

package main

import (
	"context"
	"strings"
	"testing"

	"github.com/stretchr/testify/require"
)

func TestFaultsAreCountedFromTheEffectTable(t *testing.T) {
	o, err := parseFaults(strings.Fields("--embedded-kafka --contenders " + nameQueueTable + "," + nameOneShard))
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
