package admin_test

import (
	"database/sql"
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/admin/inspection"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/migrations"
)

// plainRecord is a record of watermill-kafka.
func plainRecord(topic, uuid, payload string) *kgo.Record {
	return &kgo.Record{
		Topic: topic, Key: []byte(uuid), Value: []byte(payload), Timestamp: time.Now().Truncate(time.Millisecond),
		Headers: []kgo.RecordHeader{{Key: "_watermill_message_uuid", Value: []byte(uuid)}},
	}
}

func atLeastOnceID(r *kgo.Record) string {
	return header.DeriveID(event.Delivery{Topic: r.Topic, Partition: r.Partition, Offset: r.Offset, Timestamp: r.Timestamp}, r.Value)
}

// receive stores the row of a record that was sent. Only a failed event keeps its content.
func receive(t *testing.T, db *sql.DB, r *kgo.Record, id, state string) string {
	t.Helper()
	testkit.Exec(t, db, `insert into millrace.inbox (consumer, event_id, state, topic, kafka_partition, kafka_offset, record_time, payload_hash, deaths, payload, headers)
		select 'billing', $1, $2::text, $3, $4, $5, $6, sha256($7::bytea), failed::integer, case when failed then $7::bytea end,
		       case when failed then jsonb_build_object('millrace_uuid', $8::text) end
		  from (select $2::text <> 'done' as failed) f`, id, state, r.Topic, r.Partition, r.Offset, r.Timestamp, r.Value, string(r.Key))
	return id
}

func TestASearchOfPayloadsFindsEachEventOfAnotherProducerOnce(t *testing.T) {
	t.Parallel()
	db, dsn := testkit.MigratedDatabase(t)
	topic := testkit.Topic(t, 3)
	var sent, wanted []*kgo.Record
	for n := range 4000 {
		sent = append(sent, plainRecord(topic, fmt.Sprint("u-", n), "other"))
		if n%500 == 0 {
			sent[n].Value, wanted = []byte("order 4711"), append(wanted, sent[n])
		}
	}
	wanted[7].Headers = append(wanted[7].Headers, kgo.RecordHeader{Key: event.IDKey, Value: []byte("own")})
	testkit.Produce(t, sent...)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, payload) values ('own', $1, 'order 4711')`, topic)
	dead := receive(t, db, wanted[0], atLeastOnceID(wanted[0]), "dead")
	all := []string{
		dead, receive(t, db, wanted[1], atLeastOnceID(wanted[1]), "done"), receive(t, db, wanted[2], "u-1000", "done"),
		receive(t, db, wanted[3], "of-an-unmarshaler", "done"), receive(t, db, wanted[4], atLeastOnceID(wanted[4]), "discarded"), "u-2500", "own",
	}
	testkit.Exec(t, db, `insert into millrace.erased_event (event_id) values ($1)`, receive(t, db, wanted[6], "u-3000", "done"))

	whole := payloadsWith(testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Operator)), "4711")
	whole.Kafka = inspection.Given(kafka.Connection{Brokers: testkit.Kafka(t)})
	single, hurried := whole, whole
	single.Limit, hurried.Timeout, hurried.DB = 1, time.Nanosecond, db
	for _, search := range []inspection.Query{whole, single, hurried} {
		require.ElementsMatch(t, all, findAll(t, search))
	}

	first, err := single.Find(t.Context())
	require.NoError(t, err)
	require.Equal(t, dead, first.Events[0].ID)
	testkit.Exec(t, db, `update millrace.inbox set state = 'done', payload = null, headers = null, updated_at = millrace.clock() where event_id = $1`, dead)
	single.From = first.Next
	require.ElementsMatch(t, all[1:], findAll(t, single), "a replay between two steps repeats no event")

	whole.Filter.Metadata = map[string]string{event.PartitionKeyKey: "u-2500"}
	found, err := whole.Find(t.Context())
	require.NoError(t, err)
	require.Len(t, found.Events, 1)
	require.Equal(t, inspection.InTopic, found.Events[0].State)
	whole.Filter = inspection.Filter{Since: time.Now().Add(time.Hour)}
	require.Empty(t, findAll(t, whole))
	whole.Filter = inspection.Filter{Until: time.Now().Add(time.Hour)}
	require.ElementsMatch(t, all, findAll(t, whole))

	for _, whole.From = range []string{"k", "k0", "k0_1.0k", "k0_1.0.5", "5_!"} {
		_, err := whole.Find(t.Context())
		require.ErrorIs(t, err, inspection.ErrPlace, whole.From)
	}
}

func TestASearchWithoutKafkaNamesOnlyTheTopicsOfOtherProducers(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, payload) values ('own', 'orders', 'order 4711')`)
	receive(t, db, plainRecord("orders", "own", "order 4711"), "own", "done")
	found, err := payloadsWith(db, "4711").Find(t.Context())
	require.NoError(t, err)
	require.Empty(t, found.Unsearched)

	receive(t, db, plainRecord("payments", "u-1", "order 4711"), "u-1", "done")
	found, err = payloadsWith(db, "4711").Find(t.Context())
	require.NoError(t, err)
	require.Len(t, found.Events, 1)
	require.Empty(t, found.Next)
	require.Equal(t, inspection.Unsearched{"payments": inspection.ErrNoKafka}, found.Unsearched)
}

func TestASearchLeavesOutAbortedRecordsAndOutlastsAKafkaThatIsDown(t *testing.T) {
	t.Parallel()
	db, topic := testkit.Migrated(t), testkit.Topic(t, 1)
	producer := testkit.Client(t, kgo.TransactionalID(topic))
	for _, commits := range []kgo.TransactionEndTry{kgo.TryCommit, kgo.TryAbort} {
		r := plainRecord(topic, fmt.Sprint("commits-", commits), "order 4711")
		require.NoError(t, producer.BeginTransaction())
		require.NoError(t, producer.ProduceSync(t.Context(), r).FirstErr())
		require.NoError(t, producer.EndTransaction(t.Context(), commits))
		if commits {
			receive(t, db, r, "commits-true", "done")
		}
	}
	search := payloadsWith(db, "4711")
	search.Kafka = inspection.Given(kafka.Connection{Brokers: testkit.Kafka(t)})
	require.Equal(t, []string{"commits-true"}, findAll(t, search))

	down, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	search.Kafka = inspection.Given(kafka.Connection{Brokers: []string{down.Addr().String()}})
	require.NoError(t, down.Close())
	receive(t, db, plainRecord(topic, "failed", "order 4711"), "failed", "dead")
	found, err := search.Find(t.Context())
	require.NoError(t, err)
	require.Len(t, found.Events, 1)
	require.Equal(t, []string{topic}, found.Unsearched.Topics())
}

// silentKafka accepts connections, and never answers.
func silentKafka(t *testing.T) kafka.Connection {
	t.Helper()
	silent, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, silent.Close()) })
	return kafka.Connection{Brokers: []string{silent.Addr().String()}}
}

func TestTheLookupOfAnUnknownIDSoonGivesUpASilentKafka(t *testing.T) {
	t.Parallel()
	db, silent := testkit.Migrated(t), silentKafka(t)
	receive(t, db, plainRecord("payments", "u-1", "{}"), "u-1", "done")
	var asked time.Time
	found, err := inspection.Messages{DB: db, Schema: postgres.DefaultSchema, Timeout: time.Second, Kafka: func() (kafka.Connection, error) {
		asked = time.Now()
		return silent, nil
	}}.Find(t.Context(), "unknown")
	require.NoError(t, err)
	require.Equal(t, []string{"payments"}, found.Unsearched.Topics())
	require.Less(t, time.Since(asked), 9*time.Second)
}

func TestAContinuedSearchOfTopicsNeedsTheRightToReadPayloads(t *testing.T) {
	t.Parallel()
	_, dsn := testkit.MigratedDatabase(t)
	peer := inspection.Source{DB: testkit.Open(t, "pgx", testkit.As(t, dsn, migrations.Peer)), Schema: postgres.DefaultSchema}
	_, err := inspection.Query{Source: peer, Text: "4711", Clues: inspection.Clues{UUID: "u-1"}, Limit: 1, From: "k0k"}.Find(t.Context())
	require.ErrorIs(t, err, inspection.ErrPayloadsHidden)
}
