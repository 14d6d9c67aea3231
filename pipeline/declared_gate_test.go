//go:build gate

package pipeline_test

import (
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/retire"
	"github.com/millrace-go/millrace/internal/retentionrule"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/pipeline"
	"github.com/millrace-go/millrace/retention"
)

// installation is a database and a topic, with the steps that a team takes.
type installation struct {
	*testing.T
	db    *sql.DB
	topic string
}

func newInstallation(t *testing.T) installation {
	t.Helper()
	t.Parallel()
	return installation{t, testkit.Migrated(t), testkit.Topic(t, 2)}
}

// serve runs the consumers, writes events, and stops once the inbox has the given number of rows.
func (i installation) serve(events, rows int, consumers ...string) {
	i.Helper()
	p := newPipeline(i.T, i.db, pipeline.Config{})
	for _, name := range consumers {
		require.NoError(i, p.Handle(name, i.topic, nothing))
	}
	ended := started(i.Context(), i.T, p)
	testkit.Exec(i, i.db, `insert into millrace.outbox (event_id, topic, partition_key, payload)
		select gen_random_uuid(), $1, n::text, '{}' from generate_series(1, $2::int) n`, i.topic, events)
	require.Eventually(i, func() bool {
		return testkit.Scan[bool](i, i.db, `select (select count(*) from millrace.inbox) = $1 and (select count(*) from millrace.inbox_offset) = $2`,
			rows, 2*len(consumers))
	}, time.Minute, 20*time.Millisecond)
	require.NoError(i, p.Close())
	require.NoError(i, <-ended)
}

func (i installation) expire() {
	i.Helper()
	admin := testkit.Admin(i)
	ends, err := admin.ListEndOffsets(i.Context(), i.topic)
	require.NoError(i, err)
	deleted, err := admin.DeleteRecords(i.Context(), ends.Offsets())
	require.NoError(i, err)
	require.NoError(i, deleted.Error())
}

func (i installation) reconcile() ledger.Report {
	i.Helper()
	l, err := ledger.New(i.db, ledger.Config{Connection: kafka.Connection{Brokers: testkit.Kafka(i)}}, nil)
	require.NoError(i, err)
	report, err := l.RunIncremental(i.Context())
	require.NoError(i, err)
	return report
}

// clean makes the events old, and makes a pass.
func (i installation) clean() retention.Result {
	i.Helper()
	testkit.Exec(i, i.db, "update millrace.outbox set created_at = created_at - interval '15 days'")
	result, err := i.cleaner().Clean(i.Context())
	require.NoError(i, err)
	return result
}

func (i installation) cleaner() *retention.Cleaner {
	i.Helper()
	cleaner, err := retention.NewCleaner(i.db, retention.Config{}, nil)
	require.NoError(i, err)
	return cleaner
}

var ann = inbox.By{Actor: "ann", Reason: "a test"}

func TestAConsumerThatIsPausedFromItsStartKeepsItsEvents(t *testing.T) {
	i, mail, billing := newInstallation(t), testkit.Group(t), testkit.Group(t)
	testkit.Exec(t, i.db, "insert into millrace.inbox_pause (consumer, actor, reason) values ($1, 'ann', 'why')", billing)
	i.serve(20, 20, mail, billing)
	testkit.Exec(t, i.db, "delete from millrace.inbox_pause")
	require.Equal(t, map[string]int64{"awaiting": 20}, nonZero(i.reconcile().States))
	require.EqualValues(t, 20, i.clean().Kept[retentionrule.KeptNotConsumed])
}

func TestEventsThatExpiredBeforeAConsumerBeganDoNotWaitForIt(t *testing.T) {
	i, mail, search := newInstallation(t), testkit.Group(t), testkit.Group(t)
	i.serve(20, 20, mail)
	i.expire()
	i.serve(5, 30, mail, search)
	report := i.reconcile()
	require.True(t, report.Balanced)
	require.Equal(t, map[string]int64{"done": 25}, nonZero(report.States))
	require.Zero(t, testkit.Scan[int](t, i.db, "select count(*) from millrace.ledger_exception"), "no later run reads them again")
	require.EqualValues(t, 25, i.clean().Deleted["outbox"])
}

func nonZero(counts map[string]int64) map[string]int64 {
	some := map[string]int64{}
	for name, n := range counts {
		if n != 0 {
			some[name] = n
		}
	}
	return some
}

func TestATopicCanBeRetiredBeforeOrAfterItsDeletion(t *testing.T) {
	for _, when := range []string{"before", "after"} {
		t.Run(when, func(t *testing.T) {
			i := newInstallation(t)
			i.serve(20, 20, testkit.Group(t))
			i.reconcile()
			forget := func() {
				_, err := retire.Operator{DB: i.db}.ForgetTopic(t.Context(), i.topic, retire.ForgetTopicConfig{}, ann)
				require.NoError(t, err)
			}
			if when == "before" {
				forget()
			}
			testkit.DeleteTopic(t, testkit.Kafka(t), i.topic)
			if when == "after" {
				require.Eventually(t, func() bool { return !i.reconcile().Balanced }, time.Minute, 20*time.Millisecond)
				forget()
			}
			require.True(t, i.reconcile().Balanced)
			require.EqualValues(t, 20, i.clean().Deleted["outbox"])
		})
	}
}
