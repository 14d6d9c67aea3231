//go:build gate

package adopt_test

import (
	"regexp"
	"strings"
	"testing"

	sql4 "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
)

func TestPlainTablesMoveWithThePlannedCommandAndReturn(t *testing.T) {
	t.Parallel()
	s := plainShop(t)
	s.subscribed("Orders.v1", "handled", "a", "b")
	s.exec(`update "watermill_offsets_Orders.v1" set (offset_acked, last_processed_transaction_id) =
		(select "offset", transaction_id from "watermill_Orders.v1" where uuid = 'handled')`)
	s.subscribed("offsets_due")
	s.send("offsets_due", "requeued", "topic_poisoned", "offsets_due")
	s.send("unread", "stays")
	s.subscribed("relayed")
	s.forward("relayed")
	s.run(5, plainTables("rollback", "--yes")...)

	plan := s.run(0, "adopt", "plan", "--broker", "postgres")
	require.Equal(t, 4, plan.Importable)
	imported := s.run(0, strings.Fields(regexp.MustCompile(`adopt import .*--yes`).FindString(plan.text))...)
	require.Equal(t, 3, imported.Changed)
	require.Contains(t, plan.text, "watermill_unread is skipped")
	s.send("Orders.v1", "c")
	require.Equal(testkit.Promise(t), "Orders.v1/a Orders.v1/b offsets_due/requeued Orders.v1/c",
		s.value("string_agg(topic || '/' || event_id, ' ' order by position) from millrace.outbox"))

	s.run(0, "adopt", "import", "--table", "watermill_relayed", "--yes")
	require.Zero(t, s.run(0, plainTables("import", "--only", "Orders.v1,offsets_due,relayed", "--yes")...).Changed)
	require.Contains(t, s.run(0, s.confirmed("4", plainTables("rollback")...)...).text, "watermill_relayed is skipped")
	require.Equal(testkit.Promise(t), "handled a b c", s.rowsOf("Orders.v1"))
	require.Equal(testkit.Promise(t), "requeued", s.rowsOf("offsets_due"))
	require.Equal(t, "stays", s.rowsOf("unread"))
	require.Equal(t, "watermill_relayed", s.adoptedTables())
	require.Equal(t, "wrapped", s.outbox())
}

func TestAnImportChangesOnlyNamedTables(t *testing.T) {
	t.Parallel()
	s := plainShop(t)
	s.subscribed("orders", "order1")
	s.subscribed("audit", "audit1") // of a service that is stopped for a deploy
	for _, flags := range [][]string{nil, {"--yes"}, {"--confirm", "2"}, {"--yes", "--include", "orders"}} {
		listed := s.run(3, plainTables("import", flags...)...)
		require.Contains(t, listed.text, "millrace adopt import --plain-tables --only audit,orders --broker postgres")
		require.Equal(t, 2, listed.Pending)
		require.Empty(testkit.Promise(t), s.adoptedTables())
	}
	s.run(0, plainTables("import", "--only", "orders", "--yes")...)
	require.Equal(testkit.Promise(t), "watermill_orders", s.adoptedTables())
}

func TestPlainTablesContinueAfterAFailure(t *testing.T) {
	t.Parallel()
	s := plainShop(t)
	for _, topic := range []string{"a", "b", "c"} {
		s.subscribed(topic, topic+"1")
	}
	failAtB := func(step string) {
		writer := s.begin()
		testkit.Exec(t, writer, "lock table watermill_b in row exclusive mode")
		r := s.run(4, plainTables(step, "--only", "a,b,c", "--yes", "--wait", "0s", "--lock-timeout", "200ms")...)
		require.Equal(t, 1, r.Changed)
		require.Contains(t, r.text, "watermill_b, after 1 of 3")
		require.NoError(t, writer.Rollback())
	}
	failAtB("import")
	require.Equal(t, "watermill_a", s.adoptedTables())
	require.Contains(t, s.run(3, plainTables("verify")...).text, "watermill_c has no active trigger")
	require.Equal(t, 2, s.run(0, plainTables("import", "--only", "a,b,c", "--yes")...).Changed)
	require.Equal(testkit.Promise(t), "a1 b1 c1", s.outbox())

	failAtB("rollback")
	s.exec("insert into millrace.outbox (event_id, topic, payload) values ('a2', 'a', '{}')")
	require.Equal(t, 3, s.run(0, plainTables("rollback", "--yes")...).Changed)
	require.Equal(testkit.Promise(t), []string{"a1 a2", "b1", "c1"}, []string{s.rowsOf("a"), s.rowsOf("b"), s.rowsOf("c")})
	require.Empty(t, s.adoptedTables())
}

func TestPlainTablesAreAllCheckedBeforeOneChanges(t *testing.T) {
	t.Parallel()
	s := plainShop(t)
	s.run(5, plainTables("import", "--only", "a,b", "--yes")...)
	s.subscribed("a", "a1")
	s.subscribed("b", "b1")
	for _, flag := range []string{"--table", "--topic", "--plain-topic", "--consumer"} {
		s.run(2, plainTables("import", "--only", "a,b", "--yes", flag, "a")...)
	}
	s.run(2, "adopt", "plan", "--include", "a")
	s.run(5, plainTables("import", "--only", "a,misspelt", "--yes", "--include", "misspelt")...)
	require.Equal(t, 2, s.run(0, plainTables("import", "--only", "a,b", "--dry-run")...).Pending)
	s.run(6, plainTables("import", "--only", "a,b", "--confirm", "1")...)
	s.exec("insert into watermill_offsets_b select 'ahead', 1, transaction_id from watermill_b")
	require.Contains(t, s.run(3, plainTables("import", "--only", "a,b", "--yes")...).text, "different rows")
	require.Empty(t, s.adoptedTables())

	s.exec("delete from watermill_offsets_b where consumer_group = 'ahead'")
	s.run(0, s.confirmed("2", plainTables("import", "--only", "a,b")...)...)
	s.run(0, "outbox", "pause", "--topic", "b", "--reason", "test")
	require.Contains(t, s.run(3, plainTables("rollback", "--yes")...).text, "are paused")
	s.run(0, "outbox", "resume", "--topic", "b", "--reason", "test")
	s.subscribed("c")
	s.run(0, "adopt", "import", "--table", "watermill_c", "--plain-topic", "b", "--yes")
	require.Contains(t, s.run(3, plainTables("rollback", "--yes")...).text, "both imported for topic b")
	require.Equal(t, "watermill_a watermill_b watermill_c", s.adoptedTables())
}

func TestPlainTablesLeaveOutEveryDoubtfulTable(t *testing.T) {
	t.Parallel()
	s := plainShop(t)
	longest, truncated := strings.Repeat("l", 52), strings.Repeat("t", 60)
	for _, topic := range []string{longest, truncated, "no:topic", "mixed", "moved", "renamed", "groupless"} {
		s.subscribed(topic, topic[:3])
	}
	for _, topic := range []string{"forwarder_topic", "empty", "relayed", "poison"} {
		s.subscribed(topic)
	}
	s.forward("relayed")
	s.forward("mixed")
	s.send("poison", "p", "topic_poisoned", "orders")
	s.exec(`create schema other; alter table watermill_moved set schema other; alter table watermill_offsets_moved set schema other;
		alter table watermill_offsets_renamed rename to positions; delete from watermill_offsets_groupless`)
	s.kind = queue
	for _, topic := range []string{"acked", "queued", "requeue"} {
		s.send(topic, topic)
	}
	s.forward("shared")
	s.send("shared", "p", "topic_poisoned", "orders")
	s.exec("update watermill_acked set acked = true; update watermill_requeue set acked = true") // one row without a poison mark makes no plain table

	named := "mixed,moved,renamed,groupless,forwarder_topic,empty,relayed,poison,acked,queued,requeue,shared," + longest + "," + truncated[:53]
	r := s.run(3, plainTables("import")...)
	s.run(4, plainTables("import", "--only", named, "--yes")...)
	require.Equal(t, "watermill_acked watermill_"+longest, s.adoptedTables())
	reasons := map[string]string{
		truncated[:53]: "truncated", "no:topic": "that Millrace allows", "mixed": "look like envelopes", "moved": "search path",
		"renamed": "--offsets-table", "groupless": "no group", "forwarder_topic": "belongs to a forwarder", "empty": "is empty",
		"relayed": "belongs to a forwarder", "poison": "has poison", "queued": "no acknowledged row", "requeue": "belongs to a requeuer",
		"shared": "look like envelopes",
	}
	require.Len(t, r.Skipped, len(reasons))
	for topic, reason := range reasons {
		require.Regexp(t, topic+`"? is skipped: .*`+reason, r.text)
	}
	require.Contains(t, r.text, "--include empty,queued.")

	s.run(4, plainTables("import", "--only", named, "--yes", "--include", "groupless,queued,forwarder_topic,relayed,mixed,"+truncated[:53])...)
	require.Equal(t, "watermill_acked watermill_groupless watermill_"+longest+" watermill_queued", s.adoptedTables())
}

func TestPlainTablesLeaveOutBinaryRowsWithoutMetadata(t *testing.T) {
	t.Parallel()
	s := plainShop(t)
	for _, topic := range []string{"orders", "sealed"} {
		s.subscribed(topic, topic)
		s.exec("alter table watermill_" + topic + ` alter payload type bytea using '\xff00'`)
	}
	s.subscribed("json", "json")
	s.exec("update watermill_sealed set metadata = '{}'; update watermill_json set metadata = '{}'")
	require.Contains(t, s.run(4, plainTables("import", "--only", "json,orders,sealed", "--yes")...).text, "--include sealed.")
	require.Equal(t, "json orders", s.outbox())
}

func TestPlainTablesRememberWhatAnEmptyTableWas(t *testing.T) {
	t.Parallel()
	s := plainShop(t)
	s.subscribed("mails")
	s.subscribed("relayed")
	require.Len(t, s.run(3, "adopt", "plan", "--broker", "postgres").Problems, 1)
	s.run(3, plainTables("import", "--only", "mails,relayed", "--yes")...)
	s.run(4, plainTables("import", "--only", "mails,relayed", "--yes", "--include", "mails")...)
	s.run(0, "adopt", "import", "--table", "watermill_relayed", "--topic", "orders", "--yes")
	s.run(0, plainTables("rollback", "--yes")...)
	s.run(0, "adopt", "rollback", "--table", "watermill_relayed", "--yes")

	s.run(4, plainTables("import", "--only", "mails,relayed", "--yes", "--include", "relayed")...)
	require.Equal(t, "watermill_mails", s.adoptedTables())
}

func TestPlainTablesGetTheirOwnKeysWithSeveralShards(t *testing.T) {
	t.Parallel()
	s := newShop(t, offsetV4)
	s.brokers = nil
	for _, topic := range []string{"a", "b", "c"} {
		s.subscribed(topic, topic+"1")
	}
	plan := s.run(3, "adopt", "plan", "--broker", "postgres")
	require.Len(t, plan.Problems, 1)
	key := regexp.MustCompile(`fixed:[^,]+`).FindString(plan.Problems[0])
	require.Contains(t, s.run(0, plainTables("plan", "--key", key)...).text, "--key 'fixed:{topic}' --yes")
	s.run(0, "adopt", "import", "--broker", "postgres", "--table", "watermill_a", "--plain-topic", "a", "--key", "account", "--yes")
	require.Contains(t, s.run(0, plainTables("import", "--only", "a,b,c", "--key", key, "--yes")...).text, "watermill_a keeps the keys")
	require.Equal(t, "ann b c", s.value("string_agg(partition_key, ' ' order by topic) from millrace.outbox"))

	p, err := pipeline.New(s.db, pipeline.Config{Broker: pipeline.Postgres}, nil)
	require.NoError(t, err)
	s.start(p.Run)
	s.await("exists (select from millrace.outbox_relay)")
	s.run(0, plainTables("verify")...)
}

// plainShop returns a system without Kafka that has no table yet.
func plainShop(t *testing.T) *shop {
	t.Helper()
	testkit.AsInReadme(t)
	s := &shop{t: t, kind: offsetV4, config: t.TempDir() + "/c.yaml"}
	s.db, s.dsn = testkit.MigratedDatabase(t)
	s.partitioner("sarama")
	return s
}

func plainTables(step string, more ...string) []string {
	return append([]string{"adopt", step, "--plain-tables", "--broker", "postgres"}, more...)
}

// subscribed creates a topic's tables, with one group and these pending messages.
func (s *shop) subscribed(topic string, ids ...string) {
	require.NoError(s.t, s.subscriber().(message.SubscribeInitializer).SubscribeInitialize(topic))
	s.exec(`insert into "watermill_offsets_` + topic + `" values ('billing', 0, '0')`)
	for _, id := range ids {
		s.send(topic, id)
	}
}

func (s *shop) sqlPublisher() message.Publisher {
	schema, _ := s.adapters()
	publisher, err := sql4.NewPublisher(sql4.BeginnerFromStdSQL(s.db), sql4.PublisherConfig{SchemaAdapter: schema, AutoInitializeSchema: true}, nil)
	require.NoError(s.t, err)
	return publisher
}

func (s *shop) send(topic, id string, metadata ...string) {
	msg := entry(id, metadata...)
	msg.Payload = []byte("{}")
	require.NoError(s.t, s.sqlPublisher().Publish(topic, msg))
}

func (s *shop) forward(through string) {
	require.NoError(s.t, forwarder.NewPublisher(s.sqlPublisher(), forwarder.PublisherConfig{ForwarderTopic: through}).Publish("shipments", entry("wrapped")))
}

func (s *shop) rowsOf(topic string) string {
	return s.value(`string_agg(uuid, ' ' order by transaction_id, "offset") from "watermill_` + topic + `"`)
}

func (s *shop) adoptedTables() string {
	return s.value("string_agg(relname, ' ' order by relname) from pg_trigger join pg_class c on c.oid = tgrelid where tgname = 'millrace_adopt'")
}
