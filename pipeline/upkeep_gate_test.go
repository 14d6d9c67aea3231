//go:build gate

package pipeline_test

import (
	"errors"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/erasure"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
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

func TestUpkeepLevelsTheTablesOffOnPostgres(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	service := testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Writer, migrations.Relay, migrations.Consumer, migrations.Reconcile, migrations.Retention))
	p, err := pipeline.New(service, pipeline.Config{Broker: pipeline.Postgres, Upkeep: pipeline.UpkeepConfig{
		Mode: pipeline.UpkeepOn, Interval: 200 * time.Millisecond,
		Retention: retention.Config{Interval: 100 * time.Millisecond, Outbox: time.Millisecond, Inbox: time.Millisecond},
	}}, nil)
	require.NoError(t, err)
	require.NoError(t, p.Handle("mails", "orders", func(msg *message.Message) error {
		if string(msg.Payload) == "7" {
			return event.Permanent(errors.New("unlucky"))
		}
		return nil
	}))
	ended := started(t.Context(), t, p)
	await := func(condition string) {
		t.Helper()
		require.Eventually(t, func() bool { return testkit.Scan[bool](t, db, "select "+condition) }, time.Minute, 50*time.Millisecond, condition)
	}
	for _, round := range []string{"a", "b"} {
		testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic, payload) select $1::text || n, 'orders', n::text::bytea from generate_series(1, 20) n", round)
		await("count(*) = 1 from millrace.inbox where state = 'dead'")
		await("count(*) = 1 from millrace.outbox") // the dead letter's record has no consumer, and goes
		_, err := erasure.Erase(t.Context(), db, erasure.Request{EventIDs: []string{round + "7"}, Discard: true}, inbox.By{Actor: "ann", Reason: "a test"})
		require.NoError(t, err)
	}
	await("count(*) = 0 from millrace.inbox")
	await("string_agg(topic, ' ' order by topic) = 'orders orders.dlq' from millrace.outbox_log")
	require.NoError(t, p.Close())
	require.NoError(t, <-ended)
	require.EqualValues(t, 42, p.RetentionStats().Deleted["outbox"])
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.ledger_history"), "no run had a finding")
}
