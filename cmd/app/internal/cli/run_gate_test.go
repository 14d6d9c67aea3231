//go:build gate

package cli_test

import (
	"net"
	"net/http"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestRunIsNotReadyWithoutItsDatabaseAndComesBack(t *testing.T) {
	server := testkit.StartPostgres(t)
	db := testkit.Open(t, "postgres", server.DSN())
	require.NoError(t, migrations.Up(t.Context(), db, migrations.Config{Shards: 4}))
	r := startRelay(t, server.DSN())
	r.becomes("/readyz", http.StatusOK)
	testkit.Kill(t, server.PID())
	r.becomes("/readyz", http.StatusServiceUnavailable)
	_, reason := r.get("/readyz")
	require.Contains(t, reason, "PostgreSQL is unreachable")
	r.becomes("/livez", http.StatusOK)
	_, metrics := r.get("/metrics")
	require.Contains(t, metrics, "\nmillrace_database_up 0\n")
	require.Contains(t, metrics, "\nmillrace_relay_sent_total ")
	server = testkit.RestartPostgres(t, server)
	r.becomes("/readyz", http.StatusOK)
	topic := testkit.Topic(t, 1)
	commit(t, testkit.Open(t, "postgres", server.DSN()), topic, "a")
	require.Eventually(t, func() bool { return len(testkit.ReadTopic(t, topic)) == 1 }, time.Minute, 20*time.Millisecond)
	r.stop(syscall.SIGINT, 130)
}

// Silent or slow clients must not block other clients.
func TestSlowClientsDoNotHoldUpHealth(t *testing.T) {
	_, dsn := testkit.MigratedDatabase(t)
	r := startRelay(t, dsn)
	r.becomes("/readyz", http.StatusOK)
	for n := range 200 {
		conn, err := new(net.Dialer).DialContext(t.Context(), "tcp", strings.TrimPrefix(r.base, "http://"))
		require.NoError(t, err)
		defer conn.Close()
		if n%2 == 0 {
			_, err = conn.Write([]byte("GET /readyz HTTP/1.1\r\nX: "))
			require.NoError(t, err)
		}
	}
	began := time.Now()
	for range 20 {
		for _, path := range []string{"/livez", "/readyz", "/metrics"} {
			code, _ := r.get(path)
			require.Equal(t, http.StatusOK, code, path)
		}
	}
	require.Less(t, time.Since(began), 10*time.Second)
	r.stop(syscall.SIGTERM, 0)
}

// A slow query for pending events must not count as a database outage.
func TestRunTellsASlowDatabaseFromOneThatIsAway(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	r := startRelay(t, dsn)
	r.becomes("/readyz", http.StatusOK)
	tx, err := db.BeginTx(t.Context(), nil)
	require.NoError(t, err)
	testkit.Exec(t, tx, "lock table millrace.outbox in access exclusive mode")
	_, metrics := r.get("/metrics")
	require.NoError(t, tx.Rollback())
	require.Contains(t, metrics, "\nmillrace_database_up 1\n")
	require.NotContains(t, metrics, "\nmillrace_outbox_pending ")
	r.stop(syscall.SIGTERM, 0)
}

// A held topic or a quarantined event needs an operator, not a replacement process. Other events continue.
func TestRunIsReadyButDegradedWhileItWorksInPart(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	r := startRelay(t, dsn)
	r.becomes("/readyz", http.StatusOK)
	require.Eventually(t, func() bool {
		_, text := r.get("/readyz")
		return text == "ok\npostgresql: ok\nkafka: ok\nrelay: ok\nwake-up: ok\ntopics: ok\nevents: ok\n"
	}, time.Minute, 20*time.Millisecond)
	says := func(part string) {
		t.Helper()
		require.Eventually(t, func() bool {
			code, text := r.get("/readyz")
			return code == http.StatusOK && strings.HasPrefix(text, "degraded: ") && strings.Contains(text, "\n"+part+"\n")
		}, time.Minute, 20*time.Millisecond, part)
	}
	missing := testkit.Topic(t, 1) + "-absent"
	commit(t, db, missing, "a")
	says("topics: 1 held")
	require.Eventually(t, func() bool {
		_, metrics := r.get("/metrics")
		return strings.Contains(metrics, `millrace_outbox_topic_held_seconds{reason="unavailable",topic="`+missing+`"}`)
	}, time.Minute, 20*time.Millisecond)
	testkit.Exec(t, db, `insert into millrace.outbox_parked (shard, position, event_id, topic, state, blocks)
		values (0, 1, 'q', 'orders', 'quarantined', false)`)
	says("events: some are quarantined")
	r.becomes("/livez", http.StatusOK)
	r.stop(syscall.SIGTERM, 0)
}
