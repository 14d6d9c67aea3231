//go:build gate

package integration_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/retention"
)

// Retention deletes events after a run of the ledger has proven them. Later runs do not report their remaining records and inbox
// rows as findings. Each part has only the privileges of its role.
func TestWhatIsDeletedWasProvenAndIsNotMissedAfterwards(t *testing.T) {
	t.Parallel()
	s := newSystem(t, 2)
	reconciling, cleaning := s.as(migrations.Reconcile), s.as(migrations.Retention)
	l, err := ledger.New(reconciling.db, ledger.Config{Connection: kafka.Connection{Brokers: testkit.Kafka(t)}}, s.logs)
	require.NoError(t, err)
	run := func() ledger.Report {
		t.Helper()
		report, err := l.Run(t.Context())
		require.NoError(t, err)
		require.True(t, report.Balanced, "%+v", report.Anomalies)
		return report
	}
	cleaner, err := retention.NewCleaner(cleaning.db, retention.Config{}, s.logs)
	require.NoError(t, err)
	clean := func() retention.Result {
		t.Helper()
		result, err := cleaner.Clean(t.Context())
		require.NoError(t, err)
		return result
	}
	consumer := s.name("projection")
	stop := s.consume(consumer, s.topic, func(*message.Message) error { return nil })
	defer stop()

	messages, ids := orderEvents(20)
	s.publish(s.topic, messages...)
	s.relayOnce()
	s.awaitInbox(consumer, "done", len(ids))
	for _, row := range []string{"outbox set created_at = created_at", "outbox_receipt_batch set sent_at = sent_at", "inbox set updated_at = updated_at"} {
		testkit.Exec(t, s.db, "update millrace."+row+" - interval '30 days'")
	}

	require.Zero(t, clean().Deleted["outbox"], "nothing is proven yet")
	report := run()
	require.EqualValues(t, 20, report.Operations)
	require.EqualValues(t, 20, report.Categories[ledger.Consumed])
	require.EqualValues(t, 20, clean().Deleted["outbox"])
	require.Zero(t, s.count("select count(*) from millrace.outbox_receipt"))

	s.publish(s.topic, orderEvent("later", 1))
	s.relayOnce()
	s.awaitInbox(consumer, "done", len(ids)+1)
	report = run()
	require.EqualValues(t, 1, report.Operations)
	require.EqualValues(t, 1, report.Categories[ledger.Consumed])
	require.Zero(t, clean().Deleted["outbox"])
	require.Equal(t, 1, s.count("select count(*) from millrace.inbox"), "those whose events are gone, and no other")
	require.EqualValues(t, 1, run().Operations)
	s.nothingDenied()
}
