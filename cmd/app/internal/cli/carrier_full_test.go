//go:build full

package cli_test

import (
	"net/http"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/carrier"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestCommandsFollowTheCarrier(t *testing.T) {
	t.Parallel()
	dsn := testkit.StartPostgres(t, "wal_level=logical").DSN()
	db := testkit.Open(t, "postgres", dsn)
	environment := append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL="+dsn)
	do := func(code int, args ...string) result {
		t.Helper()
		done := run(t, command(t, millrace, environment, args...))
		require.Equal(t, code, done.code, "%v\n%s\n%s", args, done.stdout, done.stderr)
		return done
	}
	do(0, "migrate", "up")
	require.Contains(t, do(2, "carrier", "switch", "kafka").stderr, "use debezium or relay")
	require.Contains(t, do(6, "carrier", "switch", "relay").stderr, "nothing was changed")
	require.Contains(t, do(0, "carrier", "switch", "debezium", "--dry-run").stdout, "would be switched from relay to debezium")
	require.Equal(t, []string{"changed", "dry_run", "from", "obstacles", "publication", "remains", "slot", "to", "unsent"},
		do(0, "carrier", "switch", "debezium", "--slot", "shop", "--reason", "policy", "--json").names(t))

	topic := testkit.Topic(t, 1)
	commit(t, db, topic, "waits")
	require.Contains(t, do(6, "run", "--roles", "relay", "--listen", "127.0.0.1:0").stderr, "use the role carrier")
	require.Contains(t, do(6, "outbox", "pause", "--topic", topic, "--reason", "test").stderr, "Debezium")
	require.Contains(t, do(6, "erase", "--event", "waits", "--discard", "--reason", "test", "--yes").stderr, "Debezium")
	require.Contains(t, do(0, "outbox", "stats").stdout, "no process reads the receipts")
	var checks doctorDocument
	examined := do(3, "doctor", "--json")
	examined.document(t, &checks)
	require.Equal(t, "ok failed failed", checks.status("carrier.publication")+" "+checks.status("carrier.slot")+" "+checks.status("carrier.receipts"))
	require.NotContains(t, examined.stdout, "no relay is running")

	process := startRelayWith(t, environment)
	process.becomes("/readyz", http.StatusOK)
	require.Eventually(t, func() bool {
		status, err := carrier.ReadStatus(t.Context(), db, "")
		return err == nil && status.ReceiptsBy != ""
	}, time.Minute, 20*time.Millisecond)
	_, metrics := process.get("/metrics")
	require.Contains(t, metrics, "millrace_outbox_live_relays 1")
	require.Contains(t, metrics, "millrace_outbox_unowned_shards 0")

	do(0, "carrier", "switch", "relay")
	require.Eventually(t, func() bool {
		return testkit.Scan[int](t, db, "select count(*) from millrace.outbox_receipt") == 1
	}, time.Minute, 20*time.Millisecond)
	process.stop(syscall.SIGTERM, 0)

	// A connector that starts late makes its slot again.
	testkit.Exec(t, db, "select pg_create_logical_replication_slot('shop', 'pgoutput')")
	require.Contains(t, do(0, "carrier", "status").stdout, "slot shop is left")
	require.Contains(t, do(6, "carrier", "switch", "debezium", "--slot", "other").stderr, "slot shop is left")
	do(0, "carrier", "switch", "relay")
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from pg_replication_slots"))
}
