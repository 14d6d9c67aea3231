//go:build gate

package cli_test

import (
	"strings"
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/migrations"
)

func TestReconcileAsksThePeersAndNamesOneThatRefusesTheLogin(t *testing.T) {
	t.Parallel()
	shop, shopDSN := testkit.MigratedDatabase(t)
	billing, billingDSN := testkit.MigratedDatabase(t)
	topic := testkit.Topic(t, 1)
	testkit.Exec(t, shop, "insert into millrace.outbox (event_id, topic) values ('order', $1)", topic)
	testkit.Exec(t, billing, "insert into millrace.inbox (consumer, event_id, state, topic, payload_hash) values ('invoices', 'order', 'done', $1, '')", topic)
	own := []string{"MILLRACE_DATABASE_URL=" + shopDSN, "MILLRACE_KAFKA_BROKERS=" + strings.Join(testkit.Kafka(t), ",")}
	do := func(code int, peer string, args ...string) string {
		t.Helper()
		environment := own
		if peer != "" {
			environment = append(own[:2:2], "MILLRACE_PEERS_BILLING_DATABASE_URL="+peer)
		}
		done := run(t, command(t, millrace, environment, args...))
		require.Equal(t, code, done.code, "%s\n%s", done.stdout, done.stderr)
		require.NotRegexp(t, "hunter2|"+testkit.RolePassword, done.stdout+done.stderr)
		return done.stdout
	}
	require.Regexp(t, `consumer billing/invoices +1 +.*done`, do(0, testkit.As(t, billingDSN, migrations.Peer), "reconcile", "run"))
	require.Regexp(t, `peer_unreachable +billing +it refused the login`, do(3, testkit.Login(t, billingDSN, "absent", "hunter2"), "reconcile", "run"))
	require.Contains(t, do(3, "", "reconcile", "run"), "no setting")
	do(0, "", "retention", "forget", "billing/*", "--reason", "retired")
	do(0, "", "reconcile", "run")
}
