//go:build gate

package adopt_test

import (
	"fmt"
	"regexp"
	"strings"
	"testing"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/ThreeDotsLabs/watermill/pubsub/gochannel"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/pipeline"
	"github.com/millrace-go/millrace/router"
)

func TestKilledImportOrRollbackChangesNothing(t *testing.T) {
	t.Parallel()
	s := newShop(t, offsetV3)
	s.write(entry("a"), entry("b"))
	killAt := func(args []string, tables ...string) {
		const state = "(select count(*) from " + table + ") || ' ' || (select count(*) from pg_trigger where tgname = 'millrace_adopt')"
		before := s.outbox() + s.value(state)
		for _, name := range tables {
			s.killBehind("lock table "+name+" in share mode", append(args, "--lock-timeout", "1m"))
			s.await("pg_try_advisory_xact_lock(hashtextextended('millrace adopt', 0))")
			require.Equal(testkit.Promise(t), before, s.outbox()+s.value(state), name)
		}
		require.Equal(t, 2, s.run(0, args...).Changed)
	}
	killAt(s.importing(), "millrace.outbox", table, "millrace.audit")
	killAt(rollingBack(), table, "millrace.outbox", "millrace.audit")
	require.Zero(t, s.run(0, rollingBack()...).Changed)
	require.Equal(t, "0", s.value("count(*) from pg_proc where proname like 'adopt%'"))
}

func TestRollbackKeepsOrderForATransactionThatBeganEarlier(t *testing.T) {
	t.Parallel()
	s := newShop(t, offsetV4)
	s.write(entry("sent"), entry("a"))
	s.exec("insert into " + offsets + ` select '', "offset", transaction_id from ` + table + ` where "offset" = 1`)
	s.run(5, rollingBack()...)
	require.Equal(t, 1, s.run(0, s.importing()...).Changed)
	early := s.begin()
	testkit.Exec(t, early, "select pg_current_xact_id()")
	s.write(entry("b"))

	s.run(0, "outbox", "pause", "--topic", s.topic, "--reason", "test")
	require.Contains(t, s.run(3, rollingBack()...).text, "2 events are paused")
	s.run(0, "outbox", "resume", "--topic", s.topic, "--reason", "test")
	s.run(0, rollingBack()...)
	require.NoError(t, s.publish(early, entry("c")))
	require.NoError(t, early.Commit())
	require.Equal(testkit.Promise(t), "sent a b c", s.value(`string_agg(payload ->> 'uuid', ' ' order by transaction_id, "offset") from `+table))
	require.Equal(t, 3, s.run(0, "adopt", "plan").Pending)
}

func TestOldWritersNeverFailAndTheirMessagesArriveUnchanged(t *testing.T) {
	t.Parallel()
	s := newShop(t, queueDelete)
	s.run(0, s.importing()...)
	versioned := []string{"aggregate_type", "account", "aggregate_id", "ann", "aggregate_version", "1"}
	messages := []*message.Message{
		entry("tombstone"), entry("empty"), entry("binary"), entry("named", "name", "Paid", "note", "\"ü\"\n\\"),
		entry("odd", "event_version", "v2", "event_kind", "other", "aggregate_id", "7"), entry("v", versioned...), entry("same-v", versioned...),
	}
	messages[0].Payload, messages[1].Payload, messages[2].Payload = nil, []byte{}, append(make([]byte, 100), 0xff)
	reused := entry("named")
	reused.Payload = []byte("another event")

	role := testkit.Role(t, s.dsn) // without any privilege in Millrace's schema
	s.exec("grant insert on " + table + " to " + role + "; grant usage on all sequences in schema public to " + role)
	tx, err := testkit.Open(t, "pgx", testkit.Login(t, s.dsn, role, testkit.RolePassword)).Begin()
	require.NoError(t, err)
	require.NoError(t, s.publish(tx, append(messages, entry("named"), reused, reused, entry(""))...))
	require.NoError(t, tx.Commit())
	s.run(0, rollingBack()...)
	s.run(0, s.importing()...)
	require.Contains(t, s.run(3, "adopt", "verify").text, "No relay")
	s.relay()
	s.await("bool_and(state = 'sent') from millrace.outbox_status")

	records := testkit.ReadTopic(t, s.topic)
	require.Len(t, records, len(messages)+2)
	for i, msg := range messages {
		got := message.Metadata{}
		for _, h := range records[i].Headers {
			got[h.Key] = string(h.Value)
		}
		msg.Metadata["event_id"], msg.Metadata["_watermill_message_uuid"], msg.Metadata["partition_key"] = msg.UUID, msg.UUID, "ann"
		require.Equal(t, msg.Metadata, got)
		require.Equal(t, []byte(msg.Payload), records[i].Value)
	}
	require.Equal(t, "another event", string(records[len(messages)].Value))
	s.run(0, "adopt", "verify")
	require.Contains(t, s.run(3, rollingBack()...).text, "are running")
	s.write(entry("unreadable", "note", "\x00"))
	require.Contains(t, s.run(3, "adopt", "verify").text, "1 pending rows")
}

func TestPlanPlacesKeysAsTheRelayWill(t *testing.T) {
	t.Parallel()
	s := newShop(t, offsetV3)
	for i := range 20 {
		require.NoError(t, s.kafka.Publish(s.topic, entry("e", "account", fmt.Sprint(i))))
	}
	s.write(entry("a"))
	plan := func(code int) string { return s.run(code, "adopt", "plan", "--key", "account").text }
	s.exec("update millrace.outbox_kafka set partitioner = 'java', assumed = false")
	s.partitioner(`""`)
	require.Contains(t, plan(0), "keeps the partitioner sarama")
	s.exec("insert into millrace.outbox_topic (topic, partitions) values ($1, 3)", s.topic)
	require.Contains(t, plan(3), "would move")
	s.exec("update millrace.outbox_topic set partitioner = 'sarama', partitions = 1000000003")
	s.partitioner("java")
	require.NotContains(t, plan(0), "would move")
}

func TestPlanNamesEachProblemAndItsRemedy(t *testing.T) {
	t.Parallel()
	s := newShop(t, offsetV3)
	require.Contains(t, s.run(3, "adopt", "plan").text, "with --topic")
	for i := range 20 {
		require.NoError(t, s.kafka.Publish(s.topic, entry("e", "account", fmt.Sprint(i))))
	}
	single := testkit.Topic(t, 1)
	s.write(entry("a"))
	s.exec("insert into " + table + " (uuid, payload, transaction_id) values ('x', '{}', pg_current_xact_id())")
	s.exec("insert into " + offsets + " values ('forwarder', 0, '0'), ('mails', 0, '0')")
	s.exec("insert into millrace.outbox (event_id, topic) values ('keyless', $1)", single)
	s.relay()
	s.await("exists (select from millrace.outbox_receipt)")
	s.partitioner("java")
	r := s.run(3, "adopt", "plan", "--topic", single)
	require.Equal(t, []int{2, 1}, []int{r.Pending, r.Importable})
	for _, remedy := range []string{"MILLRACE_KAFKA_PARTITIONER=sarama", "Add --key account", "offset 2", `"mails"`, "--key fixed:"} {
		require.Contains(t, r.text, remedy)
	}
	s.run(3, s.importing()...)
	require.Equal(t, "keyless", s.outbox())

	s.exec("alter table " + offsets + " rename to positions")
	require.Contains(t, s.run(3, "adopt", "plan").text, "--offsets-table")
	require.Equal(t, 2, s.run(3, "adopt", "plan", "--table", table, "--offsets-table", "positions").Pending)
	require.Contains(t, s.run(5, "adopt", "plan", "--table", "absent").text, table)
	s.run(2, "adopt", "import", "--yes")
	s.run(2, "adopt", "import", "--table", table)
	s.run(2, s.ofConsumer("plan", "--table", table)...)
}

func TestPlainAndDelayedMessagesOfATableWithAnyName(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	const name = `"my app"."it's ""{{schema}}"""`
	s.exec(`create schema "my app"; create table ` + name + " (like " + table + " including all)")
	s.exec("insert into " + name + ` (uuid, payload, metadata) values ('a', '{"it''s":  7}', null),
		('later', '{}', '{"_watermill_delayed_until": "2999-01-01T00:00:00Z"}')`)
	importing := []string{"adopt", "import", "--table", name, "--plain-topic", s.topic, "--key", `payload:it's, fixed:\ü`}
	s.run(6, append(importing, "--confirm", "1")...)
	s.run(0, s.confirmed("2", importing...)...)
	s.run(0, s.confirmed("0", importing...)...)
	require.Equal(t, `7 \ü`, s.value("string_agg(partition_key, ' ' order by position) from millrace.outbox"))
	s.run(6, "adopt", "import", "--table", name, "--key", "other", "--yes")

	s.run(0, s.importing()...)
	require.Contains(t, s.run(2, rollingBack()...).text, "--topic")
	require.Contains(t, s.run(4, "adopt", "rollback", "--table", name, "--yes").text, "1 scheduled")
	require.Equal(t, `a{"it's":  7}`, s.value("uuid || payload::text from "+name))
	s.write(entry("b"))
	require.Equal(t, "later b", s.outbox())
}

func TestAKeyInThePayloadDoesNotDependOnTheRestOfThePayload(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	s.run(0, "adopt", "import", "--table", table, "--topic", s.topic, "--key", "payload:id,account", "--yes")
	for i, payload := range []string{` {"note": "\u0000", "id": 7}`, "\xff\x00", "", `{"id": "\\u0000"}`, `{"id": "\u0000"}`} {
		msg := entry(fmt.Sprint(i))
		msg.Payload = []byte(payload)
		s.write(msg)
	}
	require.Equal(t, `7 ann ann \u0000`, s.value("string_agg(partition_key, ' ' order by position) from millrace.outbox"))
	require.Equal(t, "4", s.value("payload ->> 'uuid' from "+table), "PostgreSQL cannot store this key")
}

func TestImportOnPostgresAlone(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	s.brokers = nil
	s.write(entry("a"), entry("b"))
	require.Contains(t, s.try("adopt", "plan", "--broker", "postgres").text, "orders only by key")
	require.Equal(t, "outside", s.value("millrace.broker()"), "a plan stores nothing")
	imported := s.run(0, s.importing("--broker", "postgres")...)
	require.Equal(t, "postgres", s.value("millrace.broker()"))
	require.NotContains(t, imported.text, "Kafka")
	s.write(entry("c"))
	require.Equal(testkit.Promise(t), "a b c", s.outbox())
}

func TestEventsWithoutKeysFollowAnImportWithTheAdvisedKey(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	s.brokers = nil
	s.write(entry("a"), entry("b"))
	advised := regexp.MustCompile(`fixed:[^,]+`).FindString(s.run(3, "adopt", "plan", "--broker", "postgres").text)
	require.Contains(t, s.run(0, "adopt", "plan", "--broker", "postgres", "--key", "fixed:all").text, "can overtake")
	require.NotContains(t, s.run(0, "adopt", "import", "--broker", "postgres", "--table", table, "--key", advised, "--yes").text, "can overtake")

	p, err := pipeline.New(s.db, pipeline.Config{Broker: pipeline.Postgres}, nil)
	require.NoError(t, err)
	require.NoError(t, p.Publisher().Publish(s.topic, message.NewMessage("c", nil), message.NewMessage("d", nil)))
	require.NoError(t, p.Close())
	require.Equal(t, "1", s.value("count(distinct shard) from millrace.outbox"), "a relay keeps the order only within a shard")
}

func TestLevelGroupsAreImportedAndAllReturn(t *testing.T) {
	t.Parallel()
	s := newShop(t, offsetV4)
	s.brokers = nil
	s.write(entry("a"), entry("bad"), entry("c"))
	s.exec("insert into " + offsets + ` select g, "offset", transaction_id from ` + table + ` join (values ('books', 2), ('ann''s', 1)) v(g, at) on at = "offset"`)
	importing := s.importing("--broker", "postgres")
	refused := s.run(3, importing...)
	require.Contains(t, refused.text, "different rows")
	skip := regexp.MustCompile(`update .*;`).FindString(strings.Join(refused.Notes, "\n"))
	s.exec(strings.Replace(skip, "UUID", s.value("uuid from "+table+` where "offset" = 2`), 1))

	moving := s.begin()
	testkit.Exec(t, moving, "update "+offsets+" set offset_acked = 3 where consumer_group = 'books'")
	done := make(chan result, 1)
	go func() { done <- s.try(append(importing, "--lock-timeout", "1m")...) }()
	s.awaitLockWait()
	require.NoError(t, moving.Commit())
	require.Contains(t, (<-done).text, "moved apart")
	s.exec("update " + offsets + " set offset_acked = 2")

	imported := s.run(0, importing...)
	require.Equal(t, 1, imported.Changed)
	require.Contains(t, imported.text, "would take effect twice", "a stopped group may have handled the pending row")
	s.write(entry("d"))
	require.Contains(t, strings.Join(s.run(0, append(rollingBack(), "--broker", "postgres")...).Notes, " "), `["ann's" "books"] continue`)
	require.Equal(testkit.Promise(t), "c c d d", s.value(`string_agg(payload ->> 'uuid', ' ' order by "offset") from `+table+", "+offsets+
		` where (transaction_id, "offset") > (last_processed_transaction_id, offset_acked)`))
}

func TestPlanWarnsOfMetadataThatPublishRefuses(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	s.write(entry("a"))
	require.NotContains(t, s.run(0, "adopt", "plan").text, "Warning")
	s.write(entry("b", "aggregate_type", "account", "aggregate_id", "ann"))
	s.exec("update " + table + " set acked = true")
	require.Regexp(t, "1 of the newest 2 rows.*offset 2.*aggregate_version.*p.Publisher.. sends them unchanged", s.run(0, "adopt", "plan").text)
}

func TestPlanWarnsOfUUIDsThatPublishRefuses(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	s.write(entry("a"), entry("a", "_watermill_requeuer_retries", "1"), entry("a", "event_id", "chosen"))
	require.NotContains(t, s.run(0, "adopt", "plan").text, "Warning")
	s.write(entry("a"), entry(""))
	require.Regexp(t, "2 of the newest 5 rows.*UUID.*outbox.WithEventIDs", s.run(0, "adopt", "plan").text)
}

func TestOwnUUIDsSurviveImportAndRollback(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	s.write(entry("u", "event_id", "a", "millrace_uuid", "u"), entry("u", "event_id", "b", "millrace_uuid", "u"), entry("c", "millrace_uuid", "copied"))
	s.run(0, s.importing()...)
	require.Equal(t, "a b c", s.outbox())
	s.run(0, rollingBack()...)
	require.Equal(t, "u u c", s.value(`string_agg(payload ->> 'uuid', ' ' order by "offset") from `+table+" where not acked"))
}

func TestPlanAsksForTheTopicOfPlainRows(t *testing.T) {
	t.Parallel()
	s := newShop(t, queueDelete)
	s.exec("insert into " + table + " (uuid, payload, metadata) values ('a', '{}', '{}'), ('b', 'no JSON', '{}')")
	text := s.run(3, "adopt", "plan").text
	require.Regexp(t, "2 pending rows.*--plain-topic TOPIC", text)
	require.NotContains(t, text, "delete")
	s.write(entry("c"))
	require.Regexp(t, `offset 1 \(2 such rows\).*Repair or delete`, s.run(3, "adopt", "plan").text)
}

func TestATableMovesAndReturnsWithAnotherBroker(t *testing.T) {
	t.Parallel()
	s := newShop(t, offsetV4)
	s.brokers = nil
	run := func(code int, args ...string) result {
		r := s.run(code, append(args, "--broker", "other")...)
		require.Contains(t, r.text, "cannot check")
		require.NotRegexp(t, "Kafka|millrace run", r.text)
		return r
	}
	s.write(entry("a"), entry("b"))
	require.Contains(t, run(3, "adopt", "plan").text, "orders only by key")
	require.Equal(t, 2, run(0, "adopt", "plan", "--key", "account").Importable)
	run(0, s.importing()...)
	s.write(entry("c"))
	require.Equal(testkit.Promise(t), "a b c", s.outbox())
	require.Contains(t, run(3, "adopt", "verify").text, "No relay is running")
	require.Equal(t, 3, run(0, rollingBack()...).Changed)

	run(0, s.importing()...)
	relay, err := router.New(s.db, router.Config{Publisher: gochannel.NewGoChannel(gochannel.Config{}, nil)}, watermill.NopLogger{})
	require.NoError(t, err)
	s.start(relay.Run)
	s.await("count(*) = 3 from millrace.outbox_receipt")
	run(0, "adopt", "verify")
	require.Contains(t, s.run(2, s.ofConsumer("plan", "--broker", "other")...).text, "needs Kafka")
}
