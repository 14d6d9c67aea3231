//go:build gate

package ledger_test

import (
	"fmt"
	"testing"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/retention"
)

func TestRecordsOfAnotherOutboxThatWereDeletedUnreadStayAFindingUntilExplained(t *testing.T) {
	t.Parallel()
	g := newGroup(t)
	g.foreign("a", "b", "c", "d")
	g.drain(g.db)
	g.exec(`analyze millrace.inbox`)
	g.deleteBefore(1)
	require.Empty(t, found(g.incrementally()))

	g.foreign("lost", "lost too", "e")
	g.deleteBefore(5)
	lost := []string{g.loss(4)}
	report := g.incrementally()
	require.True(t, report.Incremental)
	require.Equal(t, lost, found(report), "while the consumer is stopped")
	require.Equal(t, []ledger.InputReport{{Consumer: g.name, Topic: g.topic, Checked: true, Awaiting: 2}}, report.Inputs)

	g.deleteBefore(6)
	g.drain(g.db)
	report = g.incrementally()
	require.Equal(t, lost, found(report), "after it has gone on")
	require.Contains(t, report.Anomalies[0].Detail, "offsets 4 to 5")
	g.purge()
	require.Equal(t, lost, g.findings(), "after a purge")

	require.NoError(t, g.store().Explain(t.Context(), reconciliation.KindBehindLog, report.Anomalies[0].Subject, by))
	require.Empty(t, g.incrementally().Anomalies)
	require.Empty(t, g.findings())
}

func TestTheFirstRunFindsALossThatTheConsumerHasPassed(t *testing.T) {
	t.Parallel()
	g := newGroup(t)
	g.foreign("a")
	g.drain(g.db)
	g.foreign("lost", "b", "c")
	g.deleteBefore(2)
	g.drain(g.db)
	g.deleteBefore(3)
	require.Equal(t, []string{g.loss(1)}, g.findings())

	g.exec(`insert into millrace.inbox (consumer, event_id, state, topic, kafka_partition, kafka_offset, payload_hash)
		values ($1, 'lost', 'done', $2, 0, 1, '')`, g.name, g.topic)
	require.Empty(t, g.findings(), "after a refill")
}

func TestDeletedMarkersAndRecordsFromBeforeTheConsumerAreNoLoss(t *testing.T) {
	t.Parallel()
	g := newGroup(t)
	g.foreign("before", "its time")
	g.deleteBefore(2)
	g.transact("a", kgo.TryCommit)
	g.transact("aborted", kgo.TryAbort)
	g.transact("b", kgo.TryCommit)
	g.transact("c", kgo.TryCommit)
	g.drain(g.db)
	g.deleteBefore(8)
	require.Empty(t, g.findings())
}

func TestAServiceThatOnlyReadsSeesItsDeadLettersAndCleansItsInbox(t *testing.T) {
	t.Parallel()
	g := newGroup(t)
	g.foreign("a", "dead", "b")
	g.drain(g.db)
	g.foreign("reset past")
	g.reset(4)
	g.foreign("c")
	g.drain(g.db)
	g.foreign("unread")
	g.exec(`update millrace.inbox set state = 'dead', payload = '', headers = '{}' where event_id = 'dead'`)
	inputs := []ledger.InputReport{{Consumer: g.name, Topic: g.topic, Checked: true, Passed: 5, Awaiting: 1, Reset: 1, Dead: 1}}
	report := g.incrementally()
	require.True(t, report.Balanced)
	require.Equal(t, inputs, report.Inputs)

	require.Zero(t, g.clean(retention.Config{}).Deleted["inbox"])
	g.aged(15)
	require.EqualValues(t, 3, g.clean(retention.Config{}).Deleted["inbox"])
	require.Equal(t, "dead", value[string](g.shop, `select string_agg(event_id, ',') from millrace.inbox`))
	require.Empty(t, g.findings())
	g.deleteBefore(5)
	require.Empty(t, found(g.incrementally()))
}

// incrementally reconciles with the privileges of that purpose, and a slice that is too short to read everything.
func (g *group) incrementally() ledger.Report {
	g.t.Helper()
	db := testkit.Open(g.t, "postgres", testkit.As(g.t, g.dsn, migrations.Reconcile))
	l, err := ledger.New(db, ledger.Config{Connection: g.connection(), PageSize: 1}, nil)
	require.NoError(g.t, err)
	report, err := l.RunIncremental(g.t.Context())
	require.NoError(g.t, err)
	return report
}

func (g *group) deleteBefore(offset int64) {
	g.t.Helper()
	var first kadm.Offsets
	first.AddOffset(g.topic, 0, offset, -1)
	deleted, err := g.admin.DeleteRecords(g.t.Context(), first)
	require.NoError(g.t, err)
	require.NoError(g.t, deleted.Error())
}

func (g *group) loss(from int) string {
	return fmt.Sprintf("behind_log %s/%s/0/%d", g.name, g.topic, from)
}
