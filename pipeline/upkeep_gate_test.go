//go:build gate

package pipeline_test

import (
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/pipeline"
	"github.com/millrace-go/millrace/retention"
)

func TestUpkeepReconcilesAndDeletesHandledEventsWithTheirInboxRows(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	topic := testkit.Topic(t, 2)
	service := testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Relay, migrations.Consumer, migrations.Reconcile, migrations.Retention))
	p, err := pipeline.New(service, pipeline.Config{Brokers: testkit.Kafka(t), Upkeep: pipeline.UpkeepConfig{
		Mode: pipeline.UpkeepOn, Interval: 200 * time.Millisecond,
		Retention: retention.Config{Interval: 50 * time.Millisecond, AcceptUnlimitedTopics: true},
	}}, nil)
	require.NoError(t, err)
	require.NoError(t, p.Handle(testkit.Group(t), topic, nothing))
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic, payload) select 'e-' || n, $1, '{}' from generate_series(1, 20) n", topic)
	ended := started(t.Context(), t, p)
	rows := func(want int) func() bool {
		return func() bool {
			return testkit.Scan[int](t, db, "select (select count(*) from millrace.outbox) + (select count(*) from millrace.inbox)") == want
		}
	}
	require.Eventually(t, rows(40), time.Minute, 20*time.Millisecond)

	testkit.Exec(t, db, `update millrace.outbox set created_at = created_at - interval '15 days';
		update millrace.outbox_receipt_batch set sent_at = sent_at - interval '15 days';
		update millrace.inbox set updated_at = updated_at - interval '15 days'`)
	require.Eventually(t, rows(0), time.Minute, 20*time.Millisecond)
	require.NoError(t, p.Close())
	require.NoError(t, <-ended)
	require.EqualValues(t, 20, p.RetentionStats().Deleted["outbox"])
	require.True(t, p.ReconciliationStats().Last.Balanced)
}
