//go:build full

package failover_test

import (
	"context"
	"database/sql"
	"os"
	"regexp"
	"slices"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/admin"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/pipeline"
)

type change struct{ Order, State string }

// tracker writes the changes of orders, and keeps a Projection of them.
type tracker struct {
	t       *testing.T
	p       *pipeline.Pipeline
	stop    func()
	changed handlers.Event[change]
	group   string
}

func newTracker(t *testing.T, pair *testkit.Pair) *tracker {
	t.Helper()
	pair.SetSynchronous(false)
	testkit.Exec(t, pair.DB, "create table seen (id text primary key, version bigint, state text)")
	r := &tracker{t: t, group: testkit.Group(t), changed: handlers.Event[change]{
		Topic: testkit.Topic(t, 1), Type: "changed", Aggregate: "order", AggregateID: func(c change) string { return c.Order },
	}}
	r.start(pair.DSN)
	return r
}

func (r *tracker) start(dsn string) {
	var err error
	r.p, err = pipeline.Open(r.t.Context(), dsn, pipeline.Config{Brokers: testkit.Kafka(r.t), Upkeep: pipeline.UpkeepConfig{Mode: pipeline.UpkeepOff}}, watermill.NopLogger{})
	require.NoError(r.t, err)
	require.NoError(r.t, r.p.Consume(r.group, handlers.ConsumerConfig{}, r.changed.On(project)))
	r.stop = testkit.Run(r.t, r.p)
}

func project(ctx context.Context, tx *sql.Tx, c change) error {
	e, err := handlers.EventFromContext(ctx)
	if err != nil {
		return err
	}
	seen := handlers.Projection{Table: "seen", Key: []string{"id"}, Version: "version"}
	_, err = seen.Apply(ctx, tx, []any{c.Order}, e.AggregateVersion, func(ctx context.Context, tx *sql.Tx) error {
		_, err := tx.ExecContext(ctx, "update seen set state = $2 where id = $1", c.Order, c.State)
		return err
	})
	return err
}

// set changes orders, and waits until the consumer has handled every record of the topic.
func (r *tracker) set(state string, orders ...string) {
	for _, order := range orders {
		require.NoError(r.t, r.p.JoinTx(r.t.Context(), func(ctx context.Context, _ *sql.Tx) error {
			return r.changed.Publish(ctx, r.p.Outbox(), change{order, state})
		}))
	}
	awaitSent(r.t, r.p.DB())
	ids := map[string]bool{}
	for _, record := range testkit.ReadTopic(r.t, r.changed.Topic) {
		for _, header := range record.Headers {
			if header.Key == event.IDKey {
				ids[string(header.Value)] = true
			}
		}
	}
	testkit.AwaitQuery(r.t, r.p.DB(), len(ids), patience, tick, "select count(*) from millrace.inbox where state = 'done'")
}

func (r *tracker) seen() []string {
	return testkit.Column[string](r.t, r.p.DB(), "select state from seen order by id")
}

// reconcile explains the given findings, and returns those that the next run leaves open.
func reconcile(t *testing.T, db *sql.DB, explain ...ledger.Finding) []ledger.Finding {
	t.Helper()
	l, err := ledger.New(db, ledger.Config{Connection: kafka.Connection{Brokers: testkit.Kafka(t)}}, nil)
	require.NoError(t, err)
	for _, f := range explain {
		client, err := admin.New(db, admin.Config{}, nil)
		require.NoError(t, err)
		_, err = client.Explain(f.Kind, f.Subject).Apply(t.Context(), admin.Any, inbox.By{Actor: "operator", Reason: "lost with the primary"})
		require.NoError(t, err)
	}
	report, err := l.Run(t.Context())
	require.NoError(t, err)
	return slices.DeleteFunc(report.Anomalies, func(f ledger.Finding) bool { return f.State != "open" })
}

// manual returns the first statement below a heading of a page in docs/production.
func manual(t *testing.T, page, heading string) string {
	t.Helper()
	text, err := os.ReadFile("../../docs/production/" + page)
	require.NoError(t, err)
	found := regexp.MustCompile("(?s)# " + heading + "\n.*?```sql(.*?);\\s*```").FindSubmatch(text)
	require.NotNil(t, found)
	return string(found[1])
}

func TestTheStepsAfterAFailoverToAnAsynchronousStandby(t *testing.T) {
	t.Parallel()
	pair := newPair(t)
	r := newTracker(t, pair)
	r.set("placed", "a", "b")
	pair.SetSynchronous(false) // waits until the standby has caught up
	pair.CutOff()
	r.set("changed", "a")
	r.set("cancelled", "a", "b")
	pair.FailOver()
	r.set("paid", "a") // nobody has stopped the writers
	require.Equal(t, []string{"cancelled", "cancelled"}, r.seen())

	reconcile(t, pair.DB)
	testkit.Exec(t, pair.DB, manual(t, "restore.md", "Continue the versions"))
	lost := manual(t, "failover.md", "After a failover to an asynchronous standby")
	require.Equal(t, []string{"a 2 second_id", "a 3 extra_in_topic", "b 2 extra_in_topic"},
		testkit.Column[string](t, pair.DB, "select concat_ws(' ', aggregate_id, aggregate_version, kind) from ("+lost+") lost"))
	r.set("paid", "a")
	r.set("placed", "b")
	require.Equal(t, []string{"paid", "placed"}, r.seen())
	open := reconcile(t, pair.DB)
	require.Len(t, open, 3)
	require.Empty(t, reconcile(t, pair.DB, open...))
}

func TestTheStepsAfterAPointInTimeRecovery(t *testing.T) {
	t.Parallel()
	pair := newPair(t)
	r := newTracker(t, pair)
	r.set("placed", "a")
	backup := testkit.BaseBackup(t, pair.Primary)
	r.set("placed", "b")
	point := testkit.Scan[time.Time](t, pair.DB, "select now()")
	r.set("cancelled", "a")
	r.stop()
	require.NoError(t, pair.Primary.Stop())

	dsn := testkit.RecoverTo(t, backup, pair.Primary, point).DSN()
	db := testkit.Open(t, "pgx", dsn)
	require.Equal(t, 2, testkit.Scan[int](t, db, "select count(*) from millrace.outbox"))
	reconcile(t, db)
	testkit.Exec(t, db, manual(t, "restore.md", "Continue the versions"))
	r.start(dsn)
	r.set("paid", "a", "b")
	require.Equal(testkit.Promise(t), []string{"paid", "paid"}, r.seen())
	open := reconcile(t, db)
	require.Len(t, open, 1)
	require.Equal(t, reconciliation.KindExtraInTopic, open[0].Kind)
	require.Empty(t, reconcile(t, db, open...))
}
