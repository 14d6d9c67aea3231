//go:build gate

package ledger_test

import (
	"fmt"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kversion"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/retention"
)

// mirrorTo replaces the topic by one with these records. The group's commit gets another offset and keeps its signature.
func (g *group) mirrorTo(at int64, ids ...string) {
	g.t.Helper()
	committed, err := g.admin.FetchOffsets(g.t.Context(), g.name)
	require.NoError(g.t, err)
	testkit.DeleteTopic(g.t, testkit.Kafka(g.t), g.topic)
	testkit.MakeTopic(g.t, testkit.Kafka(g.t), g.topic, 1)
	g.admin = testkit.Admin(g.t)
	g.foreign(ids...)
	var translated kadm.Offsets
	translated.Add(kadm.Offset{Topic: g.topic, At: at, LeaderEpoch: -1, Metadata: committed[g.topic][0].Metadata})
	require.Eventually(g.t, func() bool { return g.admin.CommitAllOffsets(g.t.Context(), g.name, translated) == nil }, soon, tick)
}

// restoreTo undoes what the consumer has stored from an offset on.
func (g *group) restoreTo(next int) {
	g.t.Helper()
	g.exec("delete from millrace.inbox where kafka_offset >= $1", next)
	g.exec("update millrace.inbox_offset set next_offset = $1", next)
}

func (g *group) handled() string {
	return value[string](g.shop, "select string_agg(event_id, ' ' order by event_id) from millrace.inbox")
}

func TestARestoreInAMirrorIsMadeUpForOrReported(t *testing.T) {
	for name, c := range map[string]struct {
		mirror  []string
		handled string
		finding string
	}{
		"lower offsets":      {[]string{"b", "c", "d", "e", "f"}, "c d e f g", ""},
		"it began too late":  {[]string{"e", "f"}, "c e f g", "uncertain_restore %s/%s/0/-1..-1"},
		"it repeats records": {[]string{"b", "c", "d", "e", "e", "f"}, "c e f g", "skipped %s/%s/0/2-2"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			g := newGroup(t)
			g.foreign("a", "b")
			g.drain(g.db)
			g.purge()
			g.foreign("c", "d", "e", "f")
			g.drain(g.db)
			g.restoreTo(3)
			g.mirrorTo(int64(len(c.mirror)), c.mirror...)
			g.foreign("g")
			g.drain(g.db)
			require.Equal(testkit.Promise(t), c.handled, g.handled())
			var want []string
			if c.finding != "" {
				want = append(want, fmt.Sprintf(c.finding, g.name, g.topic))
			}
			require.ElementsMatch(t, want, g.findings())
		})
	}
}

func TestATopicThatKeepsItsRecordsUnderAnotherIDHasLostNone(t *testing.T) {
	t.Parallel()
	g, lost := newGroup(t), 0
	g.subscriber.OnLost = func(kafka.Lost) { lost++ }
	g.foreign("a", "b")
	g.drain(g.db)
	g.purge()
	g.foreign("c", "d")
	g.drain(g.db)
	g.mirrorTo(4, "a", "b", "c", "d")
	require.Empty(t, g.findings(), "before the consumer starts")
	g.expire()
	g.foreign("e")
	g.drain(g.db)
	require.Equal(testkit.Promise(t), "c d e", g.handled())
	require.Zero(t, lost)
	require.Empty(t, g.findings())
}

func TestWithoutTopicIDsAPeersPurgeVouchesOnlyForEarlierEvents(t *testing.T) {
	t.Parallel()
	cluster, err := kfake.NewCluster(kfake.NumBrokers(1), kfake.MaxVersions(kversion.V2_7_0()))
	require.NoError(t, err)
	t.Cleanup(cluster.Close)
	s := newShop(t, 1)
	s.brokers = cluster.ListenAddrs()
	testkit.MakeTopic(t, s.brokers, s.topic, 1)
	billing := s.service()
	config := s.with(billing.as("billing"))
	purge := func() {
		billing.exec("update millrace.inbox set updated_at = updated_at - interval '400 days'")
		require.Positive(t, billing.clean(retention.Config{}).Deleted["inbox"])
	}
	s.sent(1)
	s.sent(2)
	billing.takes("invoices", s)
	billing.exec("insert into millrace.inbox_offset values ('invoices', $1, 0, repeat('0', 32), 8, 0)", s.topic)
	billing.aged(1)
	s.aged(20)
	purge()
	require.EqualValues(t, 8, s.run(config).Categories[ledger.Consumed])
	require.EqualValues(t, 8, s.deleted())

	testkit.DeleteTopic(t, s.brokers, s.topic)
	testkit.MakeTopic(t, s.brokers, s.topic, 1)
	s.sent(3)
	billing.takes("invoices", s)
	billing.exec("delete from millrace.inbox where kafka_offset > 0") // the consumer stopped after one event
	purge()
	report := s.run(config)
	require.Empty(t, found(report))
	require.EqualValues(t, 1, report.Categories[ledger.Consumed])
	require.EqualValues(t, 1, s.clean(retention.Config{Outbox: time.Millisecond}).Deleted["outbox"])
}
