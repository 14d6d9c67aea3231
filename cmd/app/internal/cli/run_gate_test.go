//go:build gate

package cli_test

import (
	"net"
	"net/http"
	"net/url"
	"regexp"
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

func TestRunRelaysAndTellsHowItIsDoing(t *testing.T) {
	db, dsn := testkit.MigratedDatabase(t)
	topic := testkit.Topic(t, 2)
	commit(t, db, topic, "a", "b")
	r := startRelay(t, dsn)
	r.becomes("/livez", http.StatusOK)
	r.becomes("/readyz", http.StatusOK)
	require.Eventually(t, func() bool { return len(testkit.ReadTopic(t, topic)) == 2 }, time.Minute, 20*time.Millisecond)
	require.Eventually(t, func() bool {
		_, metrics := r.get("/metrics")
		return strings.Contains(metrics, "\nmillrace_relay_sent_total 2\n") && strings.Contains(metrics, "\nmillrace_outbox_pending 0\n")
	}, time.Minute, 20*time.Millisecond)

	// Events that the broker does not accept stay pending, and their age grows.
	commit(t, db, topic+"-absent", "c", "d", "e")
	require.Eventually(t, func() bool {
		_, metrics := r.get("/metrics")
		return strings.Contains(metrics, "\nmillrace_outbox_pending 3\n") &&
			!strings.Contains(metrics, "\nmillrace_outbox_oldest_pending_seconds 0\n") && strings.Contains(metrics, "\nmillrace_database_up 1\n")
	}, time.Minute, 20*time.Millisecond)
	_, metrics := r.get("/metrics")
	for _, name := range []string{"sent", "failed_batches", "fenced", "takeovers", "swept", "late"} {
		require.Contains(t, metrics, "\nmillrace_relay_"+name+"_total ")
	}
	for _, line := range []string{
		"millrace_kafka_up 1", "millrace_relay_wake_up_connected 1", "millrace_relay_registered 1", "millrace_relay_alive 1",
		"millrace_outbox_live_relays 1", "millrace_outbox_unowned_shards 0", "millrace_relay_acknowledged_total 2",
		"millrace_relay_commit_to_published_seconds_count 2", `millrace_replay_jobs{state="running"} 0`,
	} {
		require.Contains(t, metrics, "\n"+line+"\n")
	}
	listening := testkit.Scan[int](t, db, `select count(*) from pg_stat_activity
		where datname = current_database() and application_name = 'millrace wake-up'`)
	require.Equal(t, 1, listening)
	code, _ := r.get("/unknown")
	require.Equal(t, http.StatusNotFound, code)
	r.stop(syscall.SIGTERM, 0)
	require.NotContains(t, r.text(), dsn)
}

func TestRunRefusesAConsoleWithoutALoginAlsoOnLoopback(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	refusal := operate(t, dsn)(2, "run", "--roles", "console", "--console-listen", "127.0.0.1:0", "--listen", "127.0.0.1:0").stderr
	require.Contains(t, refusal, "set MILLRACE_CONSOLE_PASSWORD")
}

func TestRunServesTheConsoleAndAuditsItsActions(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	deadLetter(t, db, "billing", "order-4711")
	r := startRelayWith(t, []string{"MILLRACE_DATABASE_URL=" + testkit.As(t, dsn, migrations.Operator), "MILLRACE_CONSOLE_PASSWORD=operator-example"},
		"--roles", "console", "--console-listen", "127.0.0.1:0")
	r.becomes("/readyz", http.StatusOK)
	open := regexp.MustCompile(`Console is open.*http://([\d.:]+)/`)
	require.Eventually(t, func() bool { return open.MatchString(r.text()) }, time.Minute, 10*time.Millisecond)
	address := open.FindStringSubmatch(r.text())[1]
	r.base = "http://" + address
	code, _ := r.get("/failures")
	require.Equal(t, http.StatusUnauthorized, code)

	r.base = "http://ann:operator-example@" + address
	_, page := r.get("/failures")
	require.Contains(t, page, "order-4711")
	r.confirm("/dlq-discard?consumer=billing", "a test order")
	_, page = r.get("/failures")
	require.Contains(t, page, "No dead event matches")
	_, page = r.get("/audit")
	require.Regexp(t, `(?s)<b>ann</b>.*inbox\.discard.*order-4711.*a test order`, page)
	r.stop(syscall.SIGTERM, 0)
	require.NotContains(t, r.text(), "operator-example")
}

// confirm previews an action of the console on one event, and confirms it.
func (r *relay) confirm(path, reason string) {
	r.t.Helper()
	_, page := r.get(path)
	previewed := regexp.MustCompile(`name="previewed" value="([^"]+)"`).FindStringSubmatch(page)
	require.NotNil(r.t, previewed, page)
	client := &http.Client{Transport: &http.Transport{DisableKeepAlives: true}}
	response, err := client.PostForm(r.base+path, url.Values{"confirm": {"1"}, "previewed": {previewed[1]}, "reason": {reason}})
	require.NoError(r.t, err)
	require.NoError(r.t, response.Body.Close())
	require.Equal(r.t, http.StatusOK, response.StatusCode)
}
