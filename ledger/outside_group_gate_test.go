//go:build gate

package ledger_test

import (
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/retention"
)

func TestAReaderCountsByItsOffsetsAndEveryCleanerWaitsForIt(t *testing.T) {
	t.Parallel()
	a := newAnalytics(t, 6)
	a.run(a.bare())
	a.aged(20)
	require.Zero(t, a.clean(retention.Config{Readers: []string{a.name}}).Deleted["outbox"], "no run has asked the reader yet")
	require.Equal(t, map[string]int64{reconciliation.StateAwaiting: 6}, a.reconcile().States, "the group does not exist")

	a.commit(4)
	report := a.reconcile()
	require.True(t, report.Balanced)
	states := map[string]int64{reconciliation.StateOffsetCommitted: 4, reconciliation.StateAwaiting: 2}
	require.Equal(t, states, report.States)
	require.Contains(t, report.Consumers, ledger.ConsumerReport{Name: a.name, Events: 6, States: states})
	require.Equal(t, []int64{4, 6}, []int64{report.Categories[ledger.Consumed], report.Sum})

	require.Equal(t, []string{"peer_unreachable group:" + a.name}, found(a.run(a.bare())))
	require.Zero(t, a.clean(retention.Config{}).Deleted["outbox"], "a run without the reader unlocks nothing")

	a.reconcile()
	cleaned := a.clean(retention.Config{})
	require.Equal(t, []int64{4, 2}, []int64{cleaned.Deleted["outbox"], cleaned.Kept[retentionrule.KeptNotConsumed]})

	cleaner, err := retention.NewCleaner(a.db, retention.Config{}, nil)
	require.NoError(t, err)
	_, err = cleaner.Forget(t.Context(), a.name, "", by, false)
	require.NoError(t, err)
	require.True(t, a.run(a.bare()).Balanced)
	require.EqualValues(t, 2, a.clean(retention.Config{}).Deleted["outbox"])
}

func TestRecordsDeletedBeforeAReaderWasPastThemStayAFinding(t *testing.T) {
	t.Parallel()
	a := newAnalytics(t, 8)
	a.commit(2)
	a.deleteRecords(1)
	require.Empty(t, found(a.reconcile()))

	a.deleteRecords(5)
	a.commit(8) // the group has gone on, and its offset hides the gap
	lost := []string{"behind_log " + a.name + "/" + a.topic + "/0/2"}
	require.Equal(t, lost, found(a.reconcile()))

	a.exec(`delete from millrace.ledger_proof; delete from millrace.ledger_exception`)
	report := a.reconcile()
	require.Equal(t, lost, found(report), "without the proof")
	require.Equal(t, map[string]int64{reconciliation.StateOffsetCommitted: 5, reconciliation.StateExpired: 3}, report.States)
	a.aged(20)
	require.EqualValues(t, 5, a.clean(retention.Config{}).Deleted["outbox"])
}

func TestAReaderWithoutOffsetsMustReadAgainWhatTheTopicStillHas(t *testing.T) {
	t.Parallel()
	a := newAnalytics(t, 6)
	a.commit(6)
	a.reconcile()
	a.deleteRecords(2)
	require.True(t, a.reconcile().Incremental)

	deleted, err := a.admin.DeleteGroup(t.Context(), a.name)
	require.NoError(t, err)
	require.NoError(t, deleted.Err)
	report := a.reconcile()
	require.False(t, report.Incremental)
	require.Empty(t, found(report))
	require.Equal(t, map[string]int64{reconciliation.StateOffsetCommitted: 2, reconciliation.StateAwaiting: 4}, report.States)
}

func TestAConsumerKeepsItsGroupWhenItMovesAwayAndBack(t *testing.T) {
	t.Parallel()
	a := newAnalytics(t, 4)
	a.exec(`insert into millrace.retention_consumer (consumer, topic) values ($1, $2)`, a.name, a.topic)
	require.Equal(t, []string{"peer_unreachable group:" + a.name}, found(a.reconcile()), "it is still a consumer of this database")

	a.retire(a.name)
	a.commit(1)
	require.Equal(t, map[string]int64{reconciliation.StateOffsetCommitted: 1, reconciliation.StateAwaiting: 3}, a.reconcile().States)
	a.aged(20)
	require.EqualValues(t, 1, a.deleted())

	a.retire(a.name)
	a.takes(a.name, a.shop)
	a.deleted()
	require.Empty(t, found(a.run(a.bare())))
}

func TestAReaderNeedsANameOfItsOwnAndTopics(t *testing.T) {
	t.Parallel()
	err := ledger.Config{
		Consumers: []ledger.Consumer{{Name: "a", Topics: []string{"t"}}},
		Readers:   []ledger.Reader{{Name: "a", Topics: []string{"t"}}, {Name: "b"}, {Name: "c", Topics: []string{"no topic"}}},
	}.Validate()
	for _, want := range []string{`the name "a"`, `the name "b"`, `Readers: "c"`} {
		require.ErrorContains(t, err, want)
	}
}

// analytics is a group that reads a shop's topic, and has no database. The shop's own consumer has done all events.
type analytics struct {
	*shop
	name  string
	admin *kadm.Client
}

func newAnalytics(t *testing.T, events int) *analytics {
	t.Helper()
	s := newShop(t, 1)
	s.changes("o", 1, events)
	s.settled()
	return &analytics{s, "analytics-" + s.topic, testkit.Admin(t)}
}

func (a *analytics) reconcile() ledger.Report {
	a.t.Helper()
	config := a.bare()
	config.PageSize, config.Readers = 4, []ledger.Reader{{Name: a.name, Topics: []string{a.topic}}}
	l, err := ledger.New(testkit.Open(a.t, "postgres", testkit.As(a.t, a.dsn, migrations.Reconcile)), config, nil)
	require.NoError(a.t, err)
	report, err := l.RunIncremental(a.t.Context())
	require.NoError(a.t, err)
	return report
}

func (a *analytics) at(offset int64) (offsets kadm.Offsets) {
	offsets.AddOffset(a.topic, 0, offset, -1)
	return offsets
}

func (a *analytics) commit(offset int64) {
	a.t.Helper()
	require.Eventually(a.t, func() bool { return a.admin.CommitAllOffsets(a.t.Context(), a.name, a.at(offset)) == nil }, soon, tick)
}

func (a *analytics) deleteRecords(before int64) {
	a.t.Helper()
	deleted, err := a.admin.DeleteRecords(a.t.Context(), a.at(before))
	require.NoError(a.t, err)
	require.NoError(a.t, deleted.Error())
}
