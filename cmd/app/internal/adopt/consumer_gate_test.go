//go:build gate

package adopt_test

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport/ask"
)

func TestOnlyPoisonMessagesThatNeverSucceededBecomeDeadLetters(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	poison := testkit.Topic(t, 1)
	failed := func(id, handler string) *message.Message {
		return entry(id, "topic_poisoned", s.topic, "handler_poisoned", handler, "reason_poisoned", "no stock")
	}
	reused := entry("ok")
	reused.Payload = nil
	require.NoError(t, s.kafka.Publish(s.topic, entry("ok"), reused, entry("bad"), entry("mended"), entry("waiting"), failed("mended", "book")))
	s.run(5, s.ofConsumer("plan")...)
	s.commitEnds(s.group)
	require.NoError(t, s.kafka.Publish(s.topic, failed("waiting", "book"), entry("unread")))
	require.NoError(t, s.kafka.Publish(poison,
		failed("ok", "mail"), failed("bad", "book"), failed("mended", "book"), failed("waiting", "book"), failed("expired", "book")))

	require.Contains(t, s.run(3, s.ofConsumer("import", "--yes")...).text, "--handler", "an unread copy may be this consumer's")
	first := s.run(0, s.ofConsumer("import", "--handler", "book", "--yes")...)
	require.Equal(t, 6, first.Pending, "the poison topic is forgotten at first")
	require.Equal(t, 6, first.Changed, "a record with two marks counts once")
	require.Contains(t, s.run(3, s.ofConsumer("plan", "--poison-topic", poison)...).text, "--handler")
	verify := s.ofConsumer("verify", "--poison-topic", poison, "--handler", "book")
	require.Equal(t, 2, s.run(3, verify...).DeadLetters)
	s.run(0, s.ofConsumer("import", "--poison-topic", poison, "--handler", "book", "--yes")...)
	require.Contains(t, s.run(0, verify...).text, "1 records have the id of a record with another payload")
	require.Equal(t, "bad dead no stock, expired dead no stock, mended done, ok done", s.value(
		"string_agg(concat_ws(' ', event_id, state, last_error), ', ' order by event_id) from millrace.inbox where event_id not like 'derived:%'"))
	s.run(0, s.ofConsumer("rollback", "--yes")...)
	require.Equal(t, "0", s.value("count(*) from millrace.inbox"))
}

// watermill-kafka begins at the newest record, and commits only the partitions that have had a record since.
func TestRecordsInAPartitionWithoutAnOffsetFailTheVerification(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	client := testkit.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for _, partition := range []int32{0, 1, 1} {
		require.NoError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: s.topic, Partition: partition}).FirstErr())
	}
	require.Contains(t, s.run(5, s.ofConsumer("plan")...).text, "--reset-offsets")

	var first kadm.Offsets
	first.AddOffset(s.topic, 0, 1, -1)
	require.NoError(t, ask.Kafka(client).CommitAllOffsets(t.Context(), s.group, first))
	const warning = "no offset in the partitions 1, so Millrace's consumer would handle all their 2 records"
	require.Contains(t, s.run(0, s.ofConsumer("import", "--yes")...).text, warning)
	require.Contains(t, s.run(3, s.ofConsumer("verify")...).text, warning)

	s.commitEnds(s.group)
	s.run(0, s.ofConsumer("import", "--yes")...)
	require.NotContains(t, s.run(0, s.ofConsumer("verify")...).text, "no offset")
}

func TestAnImportFromAnotherConsumerNamesItsUnfinishedEvents(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	old := testkit.Group(t)
	require.NoError(t, s.kafka.Publish(s.topic, entry("a")))
	s.commitEnds(old)
	require.NotContains(t, s.run(0, s.ofConsumer("plan", "--group", old)...).text, "under the old name")

	s.exec(`insert into millrace.inbox (consumer, event_id, state, topic, payload_hash, headers, due_at)
		values ('` + old + `', 'a', 'parked', '` + s.topic + `', '', '{}', now())`)
	require.Contains(t, s.run(0, s.ofConsumer("plan", "--group", old)...).text, "has 1 parked, blocked or dead events")
}

func TestRollbackOfAConsumerMovesTheGroupOfItsImport(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	old := testkit.Group(t)
	require.NoError(t, s.kafka.Publish(s.topic, entry("a")))
	s.commitEnds(old)
	s.run(0, s.ofConsumer("import", "--group", old, "--yes")...)
	s.run(0, s.ofConsumer("import", "--yes")...)
	require.NoError(t, s.kafka.Publish(s.topic, entry("b")))
	s.commitEnds(s.group)

	s.run(0, s.ofConsumer("rollback", "--yes")...)
	require.EqualValues(t, 2, s.committed(old), "the old consumer would repeat b")
}

func TestRollbackOfAConsumerRefusesAMistypedGroup(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	require.NoError(t, s.kafka.Publish(s.topic, entry("a")))
	s.commitEnds(s.group)
	s.run(0, s.ofConsumer("import", "--yes")...)
	require.Contains(t, s.run(6, s.ofConsumer("rollback", "--group", testkit.Group(t), "--yes")...).text, s.group)
}

func TestPoisonMessagesThatShareAnIDEachBecomeADeadLetter(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	poison := testkit.Topic(t, 1)
	for _, payload := range []string{"placed", "paid"} {
		original, failed := entry("4711"), entry("4711", "topic_poisoned", s.topic, "handler_poisoned", s.group, "reason_poisoned", payload)
		original.Payload, failed.Payload = []byte(payload), []byte(payload)
		require.NoError(t, s.kafka.Publish(s.topic, original))
		require.NoError(t, s.kafka.Publish(poison, failed))
	}
	s.commitEnds(s.group)
	s.run(0, s.ofConsumer("import", "--poison-topic", poison, "--yes")...)
	s.run(0, s.ofConsumer("verify", "--poison-topic", poison)...)
	require.Equal(t, "placed paid", s.value("string_agg(last_error, ' ' order by kafka_offset) from millrace.inbox where state = 'dead'"))
}

func TestEqualPoisonMessagesWithoutAnIDEachBecomeADeadLetter(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	poison := testkit.Topic(t, 1)
	failed := func(account, reason string) *message.Message {
		return entry("", "account", account, "topic_poisoned", s.topic, "handler_poisoned", s.group, "reason_poisoned", reason)
	}
	imports := func(want, when string) {
		t.Helper()
		args := s.ofConsumer("import", "--poison-topic", poison, "--yes")
		s.run(0, args...)
		require.Zero(t, s.run(0, args...).Pending, when)
		require.Equal(testkit.Promise(t), want, s.value(
			"string_agg(last_error, ' ' order by last_error) || ' at ' || count(distinct (kafka_partition, kafka_offset)) from millrace.inbox where state = 'dead'"), when)
	}
	require.NoError(t, s.kafka.Publish(s.topic, entry(""), entry(""), entry(""), entry("", "account", "bob")))
	require.NoError(t, s.kafka.Publish(poison, failed("ann", "a1"), failed("ann", "a2"), failed("bob", "b1")))
	s.commitEnds(s.group)
	imports("a1 a2 b1 at 3", "at first")

	require.NoError(t, s.kafka.Publish(s.topic, entry("")))
	imports("a1 a2 b1 at 3", "an equal record is unread")
	s.commitEnds(s.group)
	imports("a1 a2 b1 at 3", "an equal record has succeeded")

	ends, err := s.admin.ListEndOffsets(t.Context(), s.topic)
	require.NoError(t, err)
	deleted, err := s.admin.DeleteRecords(t.Context(), ends.Offsets())
	require.NoError(t, err)
	require.NoError(t, deleted.Error())
	imports("a1 a2 b1 at 3", "the originals have expired")

	require.NoError(t, s.kafka.Publish(s.topic, failed("bob", "b1"), failed("ann", "a1")))
	imports("a2 at 1", "two are requeued")
	require.NoError(t, s.kafka.Publish(poison, failed("bob", "b2")))
	s.commitEnds(s.group)
	imports("a2 b2 at 2", "one of them has failed again")
}

func TestAPoisonMessageWithoutAnIDGetsNoGuessedKey(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	poison := testkit.Topic(t, 1)
	client := testkit.ClientOn(t, s.brokers, kgo.DefaultProduceTopic(s.topic))
	require.NoError(t, client.ProduceSync(t.Context(), kgo.KeyStringRecord("ann", "close"), kgo.KeyStringRecord("bob", "close")).FirstErr())
	failed := message.NewMessage("", []byte("close"))
	failed.Metadata = message.Metadata{"topic_poisoned": s.topic, "handler_poisoned": s.group}
	require.NoError(t, s.kafka.Publish(poison, failed))
	s.commitEnds(s.group)
	s.run(0, s.ofConsumer("import", "--poison-topic", poison, "--yes")...)
	require.Equal(t, "1", s.value("count(*) from millrace.inbox where state = 'dead' and kafka_offset is null"))
}

func TestKilledImportOfAConsumerCanBeRepeated(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	old, poison := testkit.Group(t), testkit.Topic(t, 1)
	require.NoError(t, s.kafka.Publish(s.topic, entry("a"), entry("b"), entry("c")))
	for _, id := range []string{"a", "b"} {
		require.NoError(t, s.kafka.Publish(poison, entry(id, "topic_poisoned", s.topic, "handler_poisoned", s.group)))
	}
	s.commitEnds(old)
	args := s.ofConsumer("import", "--group", old, "--poison-topic", poison, "--yes")
	verify := s.ofConsumer("verify", "--group", old, "--poison-topic", poison)
	const rows = "string_agg(event_id || ' ' || state, ', ' order by event_id) from millrace.inbox where event_id not like 'derived:%'"

	s.killBehind("insert into millrace.inbox (consumer, event_id, state, topic, payload_hash) values ('"+s.group+"', 'b', 'done', 't', '')", args)
	require.Equal(t, "a dead", s.value(rows))
	s.run(3, verify...)

	s.killBehind("lock table millrace.audit in share mode", args)
	require.LessOrEqual(t, s.committed(s.group), int64(0), "the offsets are copied last")
	require.Contains(t, s.run(3, verify...).text, "has no offsets")

	require.Zero(t, s.run(0, args...).Changed)
	s.run(0, verify...)
	require.Equal(testkit.Promise(t), "a dead, b dead, c done", s.value(rows))
	require.EqualValues(t, 3, s.committed(s.group))
}

func TestAConfirmationForOneRecordImportsNoOther(t *testing.T) {
	t.Parallel()
	s := newShop(t, queue)
	client := testkit.Client(t, kgo.RecordPartitioner(kgo.ManualPartitioner()))
	for partition := range int32(2) {
		require.NoError(t, client.ProduceSync(t.Context(), &kgo.Record{Topic: s.topic, Partition: partition}).FirstErr())
	}
	commit := func(first, second int64) {
		var offsets kadm.Offsets
		offsets.AddOffset(s.topic, 0, first, -1)
		offsets.AddOffset(s.topic, 1, second, -1)
		require.NoError(t, ask.Kafka(client).CommitAllOffsets(t.Context(), s.group, offsets))
	}
	commit(1, 0)
	previewed := s.confirmed("1", s.ofConsumer("import")...)
	commit(0, 1)
	s.run(6, previewed...)
	require.Equal(t, "0", s.value("count(*) from millrace.inbox"))
	s.run(0, s.confirmed("1", s.ofConsumer("import")...)...)
}
