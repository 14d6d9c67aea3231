//go:build gate

package ledger_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/retention"
)

func TestAReaderCountsByItsOffsetsAndEveryCleanerWaitsForIt(t *testing.T) {
	t.Parallel()
	a := newAnalytics(t, 6)
	a.run(a.bare())
	a.aged(20)
	require.Zero(t, a.clean(retention.Config{Readers: []string{a.name}}).Deleted["outbox"], "no run has asked the reader yet")
	require.Equal(t, map[string]int64{ledger.StateAwaiting: 6}, a.reconcile().States, "the group does not exist")

	a.commit(4)
	report := a.reconcile()
	require.True(t, report.Balanced)
	states := map[string]int64{ledger.StateOffsetCommitted: 4, ledger.StateAwaiting: 2}
	require.Equal(t, states, report.States)
	require.Contains(t, report.Consumers, ledger.ConsumerReport{Name: a.name, Events: 6, States: states})
	require.Equal(t, []int64{4, 6}, []int64{report.Categories[ledger.Consumed], report.Sum})

	require.Equal(t, []string{"peer_unreachable group:" + a.name}, found(a.run(a.bare())))
	require.Zero(t, a.clean(retention.Config{}).Deleted["outbox"], "a run without the reader unlocks nothing")

	a.reconcile()
	cleaned := a.clean(retention.Config{})
	require.Equal(t, []int64{4, 2}, []int64{cleaned.Deleted["outbox"], cleaned.Kept[retention.KeptNotConsumed]})

	cleaner, err := retention.NewCleaner(a.db, retention.Config{}, nil)
	require.NoError(t, err)
	_, err = cleaner.Forget(t.Context(), a.name, "", by, false)
	require.NoError(t, err)
	require.True(t, a.run(a.bare()).Balanced)
	require.EqualValues(t, 2, a.clean(retention.Config{}).Deleted["outbox"])
}
