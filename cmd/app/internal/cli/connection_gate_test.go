//go:build gate

package cli_test

import (
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestCommandsTakeTheURLOfAPgxPool(t *testing.T) {
	t.Parallel()
	dsn := testkit.DSN(t) + "&pool_max_conns=5&default_query_exec_mode=exec&keepalives_idle=30&options=-c%20jit%3Doff%20-c%20geqo%3Doff"
	succeeds := func(line string) string {
		got := run(t, command(t, millrace, append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL="+dsn), strings.Fields(line)...))
		require.Zero(t, got.code, "%s: %s%s", line, got.stdout, got.stderr)
		return got.stdout
	}
	succeeds("migrate up")
	succeeds("lab --case committed --state-dir " + t.TempDir())
	succeeds("bench write --events 100 --state-dir " + t.TempDir())
	got := run(t, command(t, millrace, append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL="+dsn), "doctor"))
	require.Contains(t, got.stdout, "a notification arrives", got.stderr)
}

func TestCommandsWorkBehindAPoolerWithoutSettings(t *testing.T) {
	t.Parallel()
	dsn := testkit.DSN(t)
	environment := append(kafkaEnvironment(t), "MILLRACE_DATABASE_URL="+testkit.PgBouncer(t, dsn))
	succeeds := func(line string) string {
		got := run(t, command(t, millrace, environment, strings.Fields(line)...))
		require.Zero(t, got.code, "%s: %s%s", line, got.stdout, got.stderr)
		return got.stdout
	}
	succeeds("migrate up")
	db, topic := testkit.Open(t, "pgx", dsn), testkit.Topic(t, 1)
	commit(t, db, topic, "a")
	r := startRelayWith(t, environment)
	require.Eventually(t, func() bool {
		return db.QueryRow("select from millrace.outbox_status where state = 'sent'").Scan() == nil
	}, time.Minute, 50*time.Millisecond)
	require.Contains(t, succeeds("outbox show a"), topic)
	for _, line := range []string{
		"outbox stats", "outbox pause --reason test --topic " + topic, "audit", "dlq list", "reconcile run", "retention run --dry-run",
	} {
		succeeds(line)
	}
	r.stop(syscall.SIGTERM, 0)
}
