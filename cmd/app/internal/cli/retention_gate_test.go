//go:build gate

package cli_test

import (
	"encoding/json"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/retention"
)

func TestRetentionShowsThenDeletesArchivesAndRestores(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	topic := testkit.Topic(t, 1)
	environment := append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL="+dsn)
	do := func(code int, args ...string) result {
		t.Helper()
		r := run(t, command(t, millrace, environment, args...))
		require.Equal(t, code, r.code, "%s%s", r.stdout, r.stderr)
		return r
	}
	for _, statement := range []string{
		`insert into millrace.outbox (event_id, topic, created_at) select 'e-' || n, '` + topic + `', clock_timestamp() - interval '20 days' from generate_series(1, 3) n`,
		`insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
			select shard, position >> 10, array[position], '{0}', '{0}', '{1}', 1 from millrace.outbox where event_id <> 'e-3'`,
		`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, kafka_partition, kafka_offset, updated_at)
			values ('mails', 'gone', 'done', '` + topic + `', '', 0, 0, clock_timestamp() - interval '20 days')`,
		`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash)
			select 'mails', event_id, 'done', topic, '' from millrace.outbox`,
		`insert into millrace.ledger_run (id, state, snapshot, lsn, anchor, watermark, plan, report, balanced)
			values (gen_random_uuid(), 'done', pg_current_snapshot(), pg_current_wal_lsn(), millrace.anchor(), clock_timestamp(), '{}', '{}', true)`,
	} {
		testkit.Exec(t, db, statement)
	}
	var report struct {
		Deleted, Kept map[string]int64
		Rows          int64
		Restored      int64
		Files         json.RawMessage
		AsOf          string `json:"as_of"`
	}
	archive := t.TempDir()
	do(2, "retention", "run")
	do(2, "retention", "run", "--yes", "--confirm", "2")
	planned := do(0, "retention", "run", "--dry-run", "--json")
	require.Subset(t, planned.names(t), []string{"deleted", "kept", "rows", "as_of", "stopped", "files", "dry_run"})
	planned.document(t, &report)
	require.EqualValues(t, 2, report.Rows)
	require.EqualValues(t, 1, report.Kept["unsettled"])
	require.EqualValues(t, 1, report.Kept["not_committed"], "nobody has committed offset 0")
	do(6, "retention", "run", "--confirm", "1")
	testkit.Exec(t, db, `insert into millrace.audit (actor, action, subject, reason, at)
		values ('ann', 'x', 'has grown old since', '', $1::timestamptz + interval '1 ms' - interval '365 days')`, report.AsOf)
	do(6, "retention", "run", "--confirm", "2")
	do(0, "retention", "run", "--confirm", "2:DIGEST", "--as-of", report.AsOf, "--archive", archive, "--json").document(t, &report)
	require.EqualValues(t, 2, report.Deleted["outbox"])
	do(2, "retention", "restore", "--archive", archive, "--yes")
	do(6, "retention", "restore", "--archive", archive, "--confirm", "1", "--reason", "r")
	do(0, "retention", "restore", "--archive", archive, "--confirm", "2:DIGEST", "--reason", "r", "--json").document(t, &report)
	require.EqualValues(t, 2, report.Restored)
	do(6, "retention", "forget-archive", archive, "--reason", "r")
	require.NoError(t, os.RemoveAll(archive))
	do(0, "retention", "forget-archive", archive, "--reason", "r")
	do(5, "retention", "forget-archive", archive, "--reason", "r")
	do(5, "retention", "forget", "nobody", "--reason", "r")
	do(0, "retention", "forget", "mails", "--reason", "r", "--dry-run")
	do(0, "retention", "forget", "mails", "--reason", "r")

	// The topic's retention is longer than the deduplication window.
	environment = append(environment, "MILLRACE_INBOX_DEDUP_WINDOW=24h")
	refused := do(2, "retention", "run", "--yes")
	require.Contains(t, refused.stderr, "24h0m0s is less than 240h0m10s")
	require.Contains(t, refused.stderr, topic)
	require.Contains(t, do(2, "run", "--roles", "retention").stderr, "24h0m0s is less than")
	relay := startRelayWith(t, environment, "--roles", "relay,retention") // it is needed all the same
	require.Contains(t, relay.text(), "24h0m0s is less than")
	relay.stop(syscall.SIGTERM, 0)
	checks := do(3, "doctor", "--topic", topic, "--json").stdout
	require.Contains(t, checks, "24h0m0s is less than 240h0m10s")
}

func TestCommandsOnAnotherBroker(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	testkit.Exec(t, db, `
		insert into millrace.outbox (event_id, topic, created_at) values ('e-1', 'orders', clock_timestamp() - interval '20 days');
		insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
		select shard, position >> 10, array[position], '{-1}', '{-1}', '{1}', 1 from millrace.outbox`)
	do := func(broker string, args ...string) result {
		return run(t, command(t, millrace, []string{"MILLRACE_DATABASE_URL=" + dsn, "MILLRACE_BROKER=" + broker}, args...))
	}
	require.Contains(t, do("kafka", "retention", "run", "--yes").stderr, "MILLRACE_BROKER=other")
	for _, args := range [][]string{{"run"}, {"run", "--roles", "relay,retention"}} {
		refused := do("other", args...)
		require.Equal(t, 2, refused.code, args)
		require.Contains(t, refused.stderr, "needs Kafka")
	}

	examined := do("other", "doctor", "--json")
	require.Contains(t, examined.stdout, "the broker is not Kafka")
	require.NotContains(t, examined.stdout, "acks=all", "the doctor cannot see your publisher")
	require.NotContains(t, examined.stdout+examined.stderr, "unreachable")

	cleaned := do("other", "retention", "run", "--yes")
	require.Zero(t, cleaned.code, cleaned.stderr)
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.outbox"))
}

func TestCommandsLeaveWhatAServiceKeepsUnlessASettingSaysOtherwise(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	service, err := retention.NewCleaner(db, retention.Config{Outbox: 60 * 24 * time.Hour, Inbox: 30 * 24 * time.Hour, OtherBroker: true}, nil)
	require.NoError(t, err)
	_, err = service.Clean(t.Context())
	require.NoError(t, err)
	name := testkit.Scan[string](t, db, "select name from millrace.retention_cleaner")
	testkit.Exec(t, db, `
		insert into millrace.outbox (event_id, topic, created_at) values ('e-1', 'orders', clock_timestamp() - interval '20 days');
		insert into millrace.outbox_receipt_batch (shard, bucket, positions, kafka_partitions, kafka_offsets, attempts, claim_version)
		select shard, position >> 10, array[position], '{-1}', '{-1}', '{1}', 1 from millrace.outbox;
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, updated_at)
		values ('mails', 'gone', 'done', 'users', '', clock_timestamp() - interval '20 days'),
		       ('mails', 'latest', 'done', 'users', '', clock_timestamp())`) // the rows of a consumer's last hour always stay
	environment := []string{"MILLRACE_DATABASE_URL=" + dsn, "MILLRACE_BROKER=other"}
	do := func(code int, args ...string) string {
		t.Helper()
		r := run(t, command(t, millrace, environment, args...))
		require.Equal(t, code, r.code, "%s%s", r.stdout, r.stderr)
		return strings.Join(strings.Fields(r.stderr), " ")
	}
	const rows = "select (select count(*) from millrace.outbox) + (select count(*) from millrace.inbox where event_id = 'gone')"
	purge := []string{"inbox", "purge", "--older-than", "15d", "--reason", "r", "--yes"}

	require.Contains(t, do(0, "retention", "run", "--dry-run"), "Set retention.outbox")
	require.Contains(t, do(4, "retention", "run", "--yes"), "millrace retention forget-cleaner "+name)
	require.Contains(t, do(4, purge...), "Set inbox.dedup_window")
	role := startRelayWith(t, environment, "--roles", "retention")
	require.Eventually(t, func() bool { return strings.Contains(role.text(), "Old events stay") }, time.Minute, 10*time.Millisecond)
	role.stop(syscall.SIGTERM, 0)
	require.Equal(t, 2, testkit.Scan[int](t, db, rows))

	environment = append(environment, "MILLRACE_RETENTION_OUTBOX=14d", "MILLRACE_INBOX_DEDUP_WINDOW=14d") // the values of the defaults
	require.Contains(t, do(0, purge...), "warning: Cleaner "+name)
	require.Contains(t, do(0, "retention", "run", "--yes"), "warning: Cleaner "+name)
	require.Zero(t, testkit.Scan[int](t, db, rows))
}
