package cli_test

import (
	"database/sql"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

type reconcileDocument struct {
	RunID          string `json:"run_id"`
	State          string
	Operations     int
	Sum            int
	Balanced       bool
	Categories     map[string]int
	States         map[string]int
	AnomaliesTotal int `json:"anomalies_total"`
	Explained      int
	Anomalies      []struct {
		Kind, Subject, State string
		EventID              string `json:"event_id"`
	}
}

// reconcilable is a database whose events a, b and c are in their topic, and how its commands are run.
func reconcilable(t *testing.T) (db *sql.DB, dsn string, reconcile func(code int, args ...string) result) {
	t.Helper()
	db, dsn = testkit.MigratedDatabase(t)
	topic := testkit.Topic(t, 2)
	commit(t, db, topic, "a", "b", "c")
	r := startRelay(t, dsn)
	testkit.Eventually(t, func() bool {
		return testkit.Scan[int](t, db, "select count(*) from millrace.outbox_receipt") == 3
	}, time.Minute, 20*time.Millisecond)
	r.stop(syscall.SIGTERM, 0)
	return db, dsn, func(code int, args ...string) result {
		t.Helper()
		done := run(t, command(t, millrace, append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL="+dsn), append([]string{"reconcile"}, args...)...))
		require.Equal(t, code, done.code, "%s\n%s", done.stdout, done.stderr)
		return done
	}
}

func TestReconcileWithoutKafka(t *testing.T) {
	t.Parallel()
	for _, broker := range []string{"postgres", "other"} {
		t.Run(broker, func(t *testing.T) {
			db, dsn := testkit.MigratedDatabase(t)
			testkit.Exec(t, db, "select millrace.require_broker($1) where $1 = 'postgres'", broker)
			commit(t, db, "orders", "lost")
			commit(t, db, "orders.dlq", "copy")
			testkit.Exec(t, db, `insert into millrace.inbox_cursor (consumer, topic) values ('mail', 'orders');
				insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
				select shard, position >> 10, array[position], '{-1}', '{-1}', '{1}', 1 from millrace.outbox`)
			output := func(code int, args string) string {
				t.Helper()
				environment := []string{"MILLRACE_DATABASE_URL=" + dsn, "MILLRACE_BROKER=" + broker, "MILLRACE_RECONCILE_RECEIVE_WITHIN=1ms"}
				done := run(t, command(t, millrace, environment, strings.Fields(args)...))
				text := done.stdout + done.stderr
				require.Equal(t, code, done.code, text)
				require.NotContains(t, strings.ToLower(text), "kafka")
				return strings.Join(strings.Fields(text), " ")
			}
			const remedy = "reconcile refill --not-received --consumer mail --topic orders"
			require.Regexp(t, "no_consumer 1 .* normal for a .dlq topic.*"+remedy, output(3, "reconcile run"))
			require.Contains(t, output(2, "reconcile repair --dry-run"), "refill --not-received")
			output(0, remedy+" --confirm 1 --reason test")
			output(0, "reconcile run --incremental")
			output(0, "reconcile rebuild --consumer mail.2 --topic orders --confirm 1 --reason test")
			output(0, "retention run --dry-run")
		})
	}
}

// receiptsWithoutRecords commits events to the topic there is, and output of each that it was sent.
func receiptsWithoutRecords(t *testing.T, db *sql.DB, events ...string) (topic string) {
	t.Helper()
	require.NoError(t, db.QueryRowContext(t.Context(), "select min(topic) from millrace.outbox").Scan(&topic))
	commit(t, db, topic, events...)
	testkit.Exec(t, db, `insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
		select shard, position >> 10, array[position], '{0}', '{1000}', '{1}', 1 from millrace.outbox where event_id = any($1)`, pq.Array(events))
	return topic
}

func TestRunReconcilesAndShowsWhatItFound(t *testing.T) {
	t.Parallel()
	db, dsn, _ := reconcilable(t)
	testkit.Exec(t, db, "delete from millrace.outbox where event_id = 'c'")
	r := startRelayOn(t, dsn, "", "--roles", "reconcile")
	r.becomes("/readyz", http.StatusOK)
	require.Eventually(t, func() bool {
		_, metrics := r.get("/metrics")
		for _, line := range []string{
			"millrace_ledger_balanced 0", "millrace_ledger_runs_total 1", `millrace_ledger_operations{category="published_pending"} 2`, "millrace_objective_ratio 1",
			"millrace_objective_level 0",
		} {
			if !strings.Contains(metrics, "\n"+line+"\n") {
				return false
			}
		}
		return strings.Contains(metrics, "\nmillrace_ledger_anomalies{kind=")
	}, time.Minute, 50*time.Millisecond, r.text())
	r.stop(syscall.SIGTERM, 0)
	require.Contains(t, r.text(), "found differences")
	require.Equal(t, 1, testkit.Scan[int](t, db, "select count(*) from millrace.ledger_run"), "one an interval")
}

type repairDocument struct {
	RepairID                            string `json:"repair_id"`
	RunID                               string `json:"run_id"`
	Found, Count, Sent, Skipped, Failed int
	DryRun                              bool `json:"dry_run"`
	Events                              []struct {
		EventID string `json:"event_id"`
		Result  string
	}
}

func TestReconcileRepairSendsWhatIsMissingAndOnlyWhatWasConfirmed(t *testing.T) {
	t.Parallel()
	db, _, reconcile := reconcilable(t)
	receiptsWithoutRecords(t, db, "d", "e")
	reconcile(5, "repair", "--dry-run")
	reconcile(3, "run")

	var report repairDocument
	done := reconcile(0, "repair", "--dry-run", "--json")
	done.document(t, &report)
	require.Subset(t, done.names(t), []string{"repair_id", "run_id", "found", "sent", "skipped", "failed", "dry_run", "events", "events[].event_id"})
	require.Contains(t, done.stderr, "kafka.partitioner", "none is set, and records without keys show none")
	require.True(t, report.DryRun)
	require.Equal(t, []int{2, 2, 0}, []int{report.Found, report.Count, report.Sent})

	require.Contains(t, reconcile(2, "repair", "--reason", "r").stderr, "--confirm")
	require.Contains(t, reconcile(2, "repair", "--yes").stderr, "--reason")
	require.Contains(t, reconcile(2, "repair", "--yes", "--reason", "r", "--kind", "version_gap").stderr, "version_gap")
	require.Contains(t, reconcile(2, "repair", "--yes", "--reason", "r", "--rate", "0.0000001", "--limit", "-1").stderr, "Limit")
	reconcile(6, "repair", "--confirm", "3", "--reason", "r")
	reconcile(5, "repair", "--event", "unknown", "--reason", "r")
	reconcile(5, "repair", "--run", "00000000-0000-0000-0000-000000000000", "--yes", "--reason", "r")

	reconcile(0, "repair", "--event", "e", "--reason", "r", "--json").document(t, &report)
	require.Equal(t, []int{1, 1, 0, 0}, []int{report.Found, report.Sent, report.Skipped, report.Failed})
	require.Equal(t, "e", report.Events[0].EventID)
	reconcile(0, "repair", "--confirm", "1", "--reason", "r", "--json").document(t, &report)
	require.Equal(t, []int{2, 1, 1, 0}, []int{report.Found, report.Sent, report.Skipped, report.Failed})
	require.NotEmpty(t, report.RepairID)
	require.Contains(t, reconcile(0, "repair", "--yes", "--reason", "r").stdout, "0 sent, 2 skipped")
	reconcile(0, "run")
}
