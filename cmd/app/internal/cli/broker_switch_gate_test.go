//go:build gate

package cli_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestBrokerSwitchesOnceAndNeverBack(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	topic, kafka := testkit.Topic(t, 1)+".later", "--kafka-brokers="+testkit.Kafka(t)[0]
	expect := func(code int, pattern string, args ...string) {
		t.Helper()
		done := run(t, command(t, millrace, []string{"MILLRACE_DATABASE_URL=" + dsn, "MILLRACE_BROKER=postgres"}, args...))
		t.Log(args, "\n", done.stdout, done.stderr)
		require.Equal(t, code, done.code)
		require.Regexp(t, pattern, done.stdout+done.stderr)
	}

	expect(0, "none yet", "broker", "status")
	testkit.Exec(t, db, "select millrace.require_broker('postgres')")
	testkit.Exec(t, db, "insert into millrace.inbox_cursor (consumer, topic) values ('mail', $1)", topic)
	expect(0, "0 unread, not running", "broker", "status")
	expect(2, "PostgreSQL is the broker", "carrier", "switch", "debezium")
	expect(2, "no Kafka is given", "broker", "switch", "kafka")
	expect(6, "(?s)dead-letter topics +"+topic+".dlq.*Kafka has no topic "+topic, "broker", "switch", "kafka", kafka, "--dry-run")
	testkit.MakeTopic(t, testkit.Kafka(t), topic, 1)
	expect(0, "would be switched", "broker", "switch", "kafka", kafka, "--dry-run")
	expect(0, `"changed": true`, "broker", "switch", "kafka", kafka, "--json", "--reason", "growth")
	expect(6, "nothing was changed", "broker", "switch", "kafka", kafka)
	expect(2, "no switch to postgres", "broker", "switch", "postgres")
	expect(0, "broker +kafka, switched", "broker", "status")
	expect(0, "(?s)no group.*first commit", "lag", kafka, "--broker=kafka", "--topic", topic)
	expect(0, "growth", "audit")
}
