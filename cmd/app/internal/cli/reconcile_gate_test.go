//go:build gate

package cli_test

import (
	"database/sql"
	"fmt"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/lib/pq"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestReconcileNamesWhatIsMissingUntilItIsExplained(t *testing.T) {
	db, _, reconcile := reconcilable(t)
	reconcile(5, "report")
	var report reconcileDocument
	done := reconcile(0, "run", "--json")
	done.document(t, &report)
	require.Subset(t, done.names(t), []string{
		"run_id", "state", "watermark", "watermark.time", "watermark.snapshot", "watermark.lsn", "since", "operations", "categories", "categories.no_intent",
		"categories.known_failure", "categories.consumed", "categories.published_pending", "categories.not_published", "categories.unknown",
		"states", "sum", "balanced", "open_transactions", "anomalies", "anomalies_total", "sources", "consumers", "topics", "explained", "objective",
	})
	require.True(t, report.Balanced)
	require.Equal(t, []int{3, 3, 3, 3}, []int{report.Operations, report.Sum, report.Categories["published_pending"], report.States["no_consumer"]})

	testkit.Exec(t, db, "delete from millrace.outbox where event_id = 'b'")
	reconcile(3, "run", "--json", "--watermark", "now").document(t, &report)
	require.False(t, report.Balanced)
	require.Equal(t, []int{2, 2, 1}, []int{report.Operations, report.Sum, report.AnomaliesTotal})
	require.Equal(t, "b", report.Anomalies[0].EventID)

	found := report.Anomalies[0]
	reconcile(3, "report", "--json").document(t, &report)
	require.Equal(t, found, report.Anomalies[0])
	lines := strings.Split(strings.TrimSpace(reconcile(3, "report", "-o", "jsonl").stdout), "\n")
	require.Len(t, lines, 1)
	require.Contains(t, lines[0], found.Subject)
	require.Contains(t, reconcile(3, "report").stdout, found.Subject)
	require.Empty(t, reconcile(3, "report", "-o", "jsonl", "--kind", "no_intent").stdout)

	require.Contains(t, reconcile(2, "explain", found.Kind, found.Subject).stderr, "--reason")
	reconcile(5, "explain", found.Kind, "unknown", "--dry-run")
	reconcile(5, "explain", found.Kind, "unknown", "--reason", "r")
	require.Contains(t, reconcile(0, "explain", strings.ToUpper(found.Kind), found.Subject, "--dry-run").stdout, "would be explained")
	require.Contains(t, reconcile(2, "explain", found.Kind, "--reason", "r").stderr, "--confirm")
	reconcile(2, "explain", "--yes", "--reason", "r")
	reconcile(5, "explain", "--topic", "unknown", "--dry-run")
	require.Contains(t, reconcile(0, "explain", found.Kind, "--dry-run").stdout, "--confirm 1")
	reconcile(6, "explain", found.Kind, "--confirm", "2", "--reason", "r")
	reconcile(3, "report")
	reconcile(0, "explain", found.Kind, "--confirm", "1:DIGEST", "--reason", "a mistake")
	reconcile(0, "explain", found.Kind, found.Subject, "--reason", "deleted by hand")
	reconcile(0, "report", "--json").document(t, &report)
	require.Equal(t, []int{0, 1}, []int{report.AnomaliesTotal, report.Explained})
	reconcile(0, "run", "--json").document(t, &report)
	require.Equal(t, []int{0, 1}, []int{report.AnomaliesTotal, report.Explained})
	require.Contains(t, reconcile(0, "runs").stdout, report.RunID)
	require.ElementsMatch(t, []string{
		"runs", "runs[].anomalies", "runs[].balanced", "runs[].created_at", "runs[].driven", "runs[].id", "runs[].since", "runs[].state",
		"runs[].updated_at", "runs[].watermark",
	}, reconcile(0, "runs", "--json").names(t))
}

func TestReconcileComparesWhatThePlanFileNames(t *testing.T) {
	db, _, reconcile := reconcilable(t)
	testkit.Exec(t, db, `create table orders (id bigint primary key, committed_at timestamptz default clock_timestamp());
		insert into orders values (7)`)
	plan := func(text string) string {
		file := filepath.Join(t.TempDir(), "plan.yaml")
		require.NoError(t, os.WriteFile(file, []byte(text), 0o600))
		return file
	}
	var report reconcileDocument
	reconcile(3, "run", "--json", "--plan", plan(`
sources:
  - name: orders
    aggregate_types: [order]
    query: select id, 'order' as aggregate_type, id::text as aggregate_id, 1 as version, committed_at, null as failure from orders
`)).document(t, &report)
	require.Equal(t, []int{4, 1, 3}, []int{report.Operations, report.Categories["no_intent"], report.Categories["published_pending"]})
	require.Equal(t, "no_intent", report.Anomalies[0].Kind)

	reconcile(0, "explain", "no_intent", "orders/7", "--reason", "a test order") // a run without the source would leave it open

	topic := testkit.Scan[string](t, db, "select min(topic) from millrace.outbox")
	reconcile(0, "run", "--json", "--plan", plan("readers: [{name: analytics, topics: ["+topic+"]}]")).document(t, &report)
	require.Equal(t, 3, report.States["awaiting"])
	require.Contains(t, reconcile(3, "run").stdout, "group:analytics")

	for text, want := range map[string]string{
		"source: []": "source",
		"sources: [{name: a, aggregate_types: [b]}]": "sources[0].query",
		"targets: [{name: a}]":                       "targets[0].query",
		"producers: [{name: a, topics: [b]}]":        "would match every record",
		"sources: {":                                 "plan_file",
	} {
		require.Contains(t, reconcile(2, "run", "--plan", plan(text)).stderr, want, text)
	}
	require.Contains(t, reconcile(2, "run", "--plan", "/nowhere").stderr, "reconcile.plan_file")
	require.Contains(t, reconcile(2, "run", "--watermark", "yesterday").stderr, "--watermark")
}

func TestReconcileRebuildAndRefillPutEventsIntoInboxes(t *testing.T) {
	db, _, reconcile := reconcilable(t)
	topic := testkit.Scan[string](t, db, "select min(topic) from millrace.outbox")
	var report struct {
		Found, Refilled, Present, Gone int
		DryRun                         bool   `json:"dry_run"`
		AsOf                           string `json:"as_of"`
	}
	of := []string{"--consumer", "projection.2", "--topic", topic, "--reason", "r", "--json"}
	with := func(command string, more ...string) []string {
		return append(append([]string{command}, of...), more...)
	}

	reconcile(5, with("refill", "--yes")...)
	unknown := []string{"rebuild", "--consumer", "projection.2", "--topic", "unknown", "--reason", "r"}
	require.Contains(t, reconcile(5, append(unknown, "--yes")...).stderr, `topic "unknown": the outbox has no event that was sent to it`)
	reconcile(5, append(unknown, "--dry-run")...)
	reconcile(2, with("rebuild")...)
	require.Contains(t, reconcile(2, "rebuild", "--topic", topic, "--yes", "--reason", "r").stderr, "consumer")
	require.Contains(t, reconcile(2, with("refill", "--yes", "--from-offsets", "0:9")...).stderr, "PARTITION:FIRST-LAST")
	reconcile(0, with("rebuild", "--dry-run")...).document(t, &report)
	require.True(t, report.DryRun)
	require.Equal(t, []int{3, 0}, []int{report.Found, report.Refilled})
	reconcile(6, with("rebuild", "--confirm", "2")...)
	testkit.Exec(t, db, `with later as (
		insert into millrace.outbox (event_id, topic) values ('later', $1) returning shard, position)
		insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
			select shard, position >> 10, array[position], '{0}', '{99}', '{1}', 1 from later`, topic)
	reconcile(6, with("rebuild", "--confirm", "3")...)
	reconcile(2, with("rebuild", "--confirm", "3", "--as-of", "noon")...)
	reconcile(0, with("rebuild", "--confirm", "3:DIGEST", "--as-of", report.AsOf)...).document(t, &report)
	require.Equal(t, []int{3, 3}, []int{report.Found, report.Refilled})
	keyless := reconcile(0, with("refill", "--yes")...)
	require.Regexp(t, "Ready for the consumer.*All keys are blocked", keyless.stderr, "scripts wait for either, also if the later event has no key")
	keyless.document(t, &report)
	require.Equal(t, []int{1, 1}, []int{report.Found, report.Refilled}, "the later one")
	reconcile(0, with("refill", "--yes")...).document(t, &report)
	require.Equal(t, []int{0, 0}, []int{report.Found, report.Refilled})
	require.Contains(t, reconcile(0, with("rebuild", "--yes")...).stderr, "Nothing to add: consumer projection.2 already has 4 events")
	testkit.Exec(t, db, "delete from millrace.inbox where event_id = 'a'; delete from millrace.inbox_key")
	reconcile(0, with("refill", "--yes", "--from-offsets", "7:0-9")...).document(t, &report)
	require.Equal(t, 0, report.Found)
	reconcile(0, with("refill", "--yes", "--from-offsets", "0:0-9", "--from-offsets", "1:0-9")...).document(t, &report)
	require.Equal(t, 1, report.Refilled)
	require.Contains(t, reconcile(0, "refill", "--consumer", "projection.2", "--topic", topic, "--dry-run").stdout, "events it does not have")

	testkit.Exec(t, db, `with cleaned as (update millrace.ledger_control set cleaned_until = now())
		insert into millrace.outbox_cleaned (topic, kafka_partition, judged_below) values ($1, 7, 40)`, topic)
	incomplete := []string{"rebuild", "--consumer", "projection.3", "--topic", topic, "--reason", "r"}
	require.Contains(t, reconcile(0, append(incomplete, "--dry-run")...).stdout, "up to 40 events")
	require.Contains(t, reconcile(4, append(incomplete, "--yes")...).stderr, "retention has deleted up to 40 events")

	archive := t.TempDir()
	require.Contains(t, reconcile(4, append(incomplete, "--yes", "--archive", archive)...).stderr, "cannot tell whether these are all")
	require.NoError(t, os.WriteFile(filepath.Join(archive, "a.manifest.json"), []byte(`{"file": "a.jsonl.gz"}`), 0o600))
	require.Contains(t, reconcile(4, append(incomplete, "--yes", "--archive", archive)...).stderr, "a.jsonl.gz is missing")
	require.Contains(t, reconcile(2, append(incomplete, "--yes", "--archive", archive+"x")...).stderr, "is no directory")
	require.Contains(t, reconcile(5, append(incomplete, "--yes", "--peer", "billing")...).stderr, `peer "billing" is not configured`)
}

// If a command needed two roles, users would run it as the owner instead.
func TestEachReconcileCommandNeedsOneRole(t *testing.T) {
	db, dsn, _ := reconcilable(t)
	topic := receiptsWithoutRecords(t, db, "d", "e")
	as := func(purpose migrations.Purpose) func(code int, args ...string) {
		environment := append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL="+testkit.As(t, dsn, purpose))
		return func(code int, args ...string) {
			t.Helper()
			done := run(t, command(t, millrace, environment, append([]string{"reconcile"}, args...)...))
			require.Equal(t, code, done.code, "%s\n%s", done.stdout, done.stderr)
		}
	}
	rows := func(where string) int {
		t.Helper()
		return testkit.Scan[int](t, db, "select count(*) from millrace.inbox where "+where)
	}
	reconcile, operator := as(migrations.Reconcile), as(migrations.Operator)
	reconcile(3, "run")
	reconcile(3, "report")
	operator(3, "report")
	reconcile(1, "explain", "missing_in_topic", "d", "--reason", "r")
	operator(0, "explain", "missing_in_topic", "d", "--reason", "r")
	operator(1, "run")
	operator(1, "repair", "--yes", "--reason", "r")
	reconcile(0, "repair", "--yes", "--reason", "r")
	reconcile(0, "run")
	reconcile(0, "runs")

	of := []string{"--consumer", "projection.2", "--topic", topic, "--reason", "r", "--yes"}
	reconcile(1, append([]string{"rebuild"}, of...)...)
	operator(0, append([]string{"rebuild"}, of...)...)
	require.Equal(t, 5, rows("state = 'parked' and due_at <= clock_timestamp()"))
	testkit.Exec(t, db, "delete from millrace.inbox where event_id in ('a', 'b')")
	operator(0, append([]string{"refill"}, of...)...)
	require.Equal(t, 5, rows("true"))
}

func TestARepairCountsTheEventsThatItCannotSendBeyondThoseThatItLists(t *testing.T) {
	t.Parallel()
	db, _, reconcile := reconcilable(t)
	var lost []string
	for i := range reconciliation.MaxPage + 1 {
		lost = append(lost, fmt.Sprint("lost-", i))
	}
	receiptsWithoutRecords(t, db, lost...)
	reconcile(3, "run")
	testkit.Exec(t, db, "delete from millrace.outbox where event_id like 'lost-%'")

	var report repairDocument
	done := reconcile(4, "repair", "--yes", "--reason", "r", "--rate", "10000", "--json")
	done.document(t, &report)
	require.Equal(t, len(lost), report.Count)
	require.Contains(t, done.stderr, "1001 events were erased or are no longer in the outbox")
}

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
			output(0, remedy+" --confirm 1:DIGEST --reason test")
			output(0, "reconcile run --incremental")
			output(0, "reconcile rebuild --consumer mail.2 --topic orders --confirm 1:DIGEST --reason test")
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
	require.NotContains(t, done.stderr, "kafka.partitioner", "the relay has stored it")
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
	reconcile(0, "repair", "--confirm", "1:DIGEST", "--reason", "r", "--json").document(t, &report)
	require.Equal(t, []int{2, 1, 1, 0}, []int{report.Found, report.Sent, report.Skipped, report.Failed})
	require.NotEmpty(t, report.RepairID)
	require.Contains(t, reconcile(0, "repair", "--yes", "--reason", "r").stdout, "0 sent, 2 skipped")
	reconcile(0, "run")
}

func TestReconcileRepairSendsAPassedEventOnlyWithOverride(t *testing.T) {
	t.Parallel()
	db, _, reconcile := reconcilable(t)
	topic := testkit.Scan[string](t, db, "select min(topic) from millrace.outbox")
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key, payload) values ('old', $1, 'price', ''), ('new', $1, 'price', '')`, topic)
	testkit.Exec(t, db, `insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
		select shard, position >> 10, array[position], '{0}', array[1000 + position], '{1}', 1 from millrace.outbox where partition_key = 'price'`)
	reconcile(3, "run")
	reconcile(0, "repair", "--event", "new", "--reason", "r")

	require.Contains(t, reconcile(0, "repair", "--dry-run").stderr, "--override")
	done := reconcile(4, "repair", "--yes", "--reason", "r")
	require.Regexp(t, "old.*passed by new", done.stdout)
	require.Contains(t, done.stderr, "--override")
	reconcile(3, "run")
	reconcile(0, "repair", "--override", "--confirm", "1:DIGEST", "--reason", "r")
	reconcile(0, "run")
}
