//go:build gate

package cli_test

import (
	"fmt"
	"regexp"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestCommandsKnowThePeersAndShowNoPassword(t *testing.T) {
	t.Parallel()
	shop, shopDSN := testkit.MigratedDatabase(t)
	billing, billingDSN := testkit.MigratedDatabase(t)
	topic, group := testkit.Topic(t, 1), testkit.Group(t)
	testkit.Commit(t, group, topic, 0)
	const invoice = "7b1d9c1e-0000-4000-8000-000000000001"
	testkit.Exec(t, shop, "insert into millrace.outbox (event_id, topic) values ('order', $1)", topic)
	testkit.Exec(t, billing, fmt.Sprintf(`
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash) values ('billing', 'order', 'done', 'orders', '');
		insert into millrace.outbox (event_id, topic, metadata) values ('%s', 'invoices', '{"causation_id": "order"}');
		insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, error_class, last_error)
		values ('%s', '%[1]s', 'dead', '%[3]s', '', '{}', 'permanent', 'no address')`, invoice, group, topic))
	role := testkit.As(t, billingDSN, migrations.Peer)
	environment := []string{
		"MILLRACE_DATABASE_URL=" + shopDSN, "MILLRACE_KAFKA_BROKERS=" + strings.Join(testkit.Kafka(t), ","),
		"MILLRACE_PEERS_BILLING_DATABASE_URL=" + role,
		"MILLRACE_PEERS_MAIL_DATABASE_URL=" + testkit.Login(t, billingDSN, "absent", "hunter2"),
	}
	do := func(code int, args ...string) result {
		t.Helper()
		done := run(t, command(t, millrace, environment, append(args, "--timeout", "1m")...))
		require.Equal(t, code, done.code, "%s\n%s", done.stdout, done.stderr)
		require.NotRegexp(t, "hunter2|"+testkit.RolePassword, done.stdout+done.stderr)
		return done
	}
	type status struct{ Name, State string }
	statuses := []status{{"billing", "ok"}, {"mail", "unknown"}}

	var trace struct {
		Steps []struct {
			EventID    string `json:"event_id"`
			Peer, What string
		}
		Caused []string
		Peers  []status
	}
	do(0, "event", "trace", "order", "--json").document(t, &trace)
	require.Equal(t, fmt.Sprintf("[{  written} { billing received} { billing done} {%s billing written} {%[1]s billing received} {%[1]s billing dead}]", invoice),
		fmt.Sprint(trace.Steps))
	require.Equal(t, []string{invoice}, trace.Caused)
	require.Equal(t, statuses, trace.Peers)
	require.Regexp(t, `(?s)billing inbox.*hop 2.*no address.*mail +.*unknown`, do(0, "event", "trace", "order").stdout)
	require.Contains(t, do(0, "event", "trace", invoice[:8], "-o", "jsonl").stderr, "the peer mail is unknown")
	do(7, "event", "trace", "absent")

	var lag struct {
		Groups []struct {
			Peer string
			Dead int
		}
		Peers []status
	}
	do(0, "lag", "--group", group, "--json").document(t, &lag)
	require.Equal(t, "[{billing 1}]", fmt.Sprint(lag.Groups))
	require.Equal(t, statuses, lag.Peers)

	served := startRelayWith(t, append(environment, "MILLRACE_CONSOLE_READ_ONLY=true"), "--roles", "console,reconcile", "--console-listen", "127.0.0.1:0", "--log-level", "trace")
	open := regexp.MustCompile(`Console is open.*(http://[\d.:]+)/`)
	require.Eventually(t, func() bool {
		return open.MatchString(served.text()) && testkit.Scan[bool](t, shop, "select exists (select from millrace.ledger_run where state = 'done')")
	}, time.Minute, 20*time.Millisecond)
	_, said := served.get("/metrics")
	served.base = open.FindStringSubmatch(served.text())[1]
	for _, path := range []string{"/", "/consumers", "/failures", "/event?id=order", "/reconciliation"} {
		_, page := served.get(path)
		said += page
	}
	served.stop(syscall.SIGTERM, 0)
	require.Contains(t, said, "it refused the login")
	require.NotRegexp(t, "hunter2|"+testkit.RolePassword, said+served.text())

	environment = append(environment, "MILLRACE_PEERS_OWNER_DATABASE_URL="+shopDSN)
	testkit.Exec(t, billing, "revoke select on millrace.inbox_skip from "+testkit.Scan[string](t, testkit.Open(t, "postgres", role), "select current_user"))
	var doctor struct {
		Checks []struct{ Name, Status string }
	}
	do(3, "doctor", "--json").document(t, &doctor)
	for _, check := range []string{
		"peer.reachable:billing ok", "peer.format:billing ok", "peer.rights:billing failed", "peer.clock:billing ok",
		"peer.reachable:mail failed", "peer.rights:owner warning",
	} {
		require.Contains(t, fmt.Sprint(doctor.Checks), check)
	}
}
