package forwarder_test

import (
	"database/sql"
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/format/header"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/outbox"
)

const (
	placedKeys        = 30
	storedPartitioner = "select concat_ws(' ', partitioner, assumed) from millrace.outbox_kafka"
)

func toKafka(t *testing.T, brokers []string, config kafka.PublisherConfig) *kafka.Publisher {
	t.Helper()
	config.Connection.Brokers, config.CloseTimeout = brokers, time.Second
	publisher, err := kafka.NewPublisher(config, nil)
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, publisher.Close()) })
	return publisher
}

// writeKeys writes an event with a version for each key.
func writeKeys(t *testing.T, db *sql.DB, topic string) {
	t.Helper()
	testkit.Exec(t, db, `insert into millrace.outbox (event_id, topic, partition_key, metadata)
		select gen_random_uuid(), $1, n, '{"event_version": "1"}' from generate_series(1, $2::int) n`, topic, placedKeys)
}

func relayOnce(t *testing.T, db *sql.DB, publisher message.Publisher) (int, error) {
	t.Helper()
	f, err := forwarder.NewForwarder(db, publisher, forwarder.Config{}, nil)
	require.NoError(t, err)
	defer func() { require.NoError(t, f.Close()) }()
	return f.RunOnce(t.Context(), 1000)
}

// relayKeys writes and sends an event for each key.
func relayKeys(t *testing.T, db *sql.DB, topic string, config kafka.PublisherConfig) {
	t.Helper()
	writeKeys(t, db, topic)
	sent, err := relayOnce(t, db, toKafka(t, testkit.Kafka(t), config))
	require.NoError(t, err)
	require.Equal(t, placedKeys, sent)
}

// publishKeys sends a message for each key, without an outbox.
func publishKeys(t *testing.T, topic string, partitioner kafka.Partitioner) {
	t.Helper()
	publisher := toKafka(t, testkit.Kafka(t), kafka.PublisherConfig{Partitioner: partitioner})
	for n := range placedKeys {
		require.NoError(t, publisher.Publish(topic, event.New("placed", nil, event.PartitionKey(strconv.Itoa(n+1)))))
	}
}

func requireKeysStayed(t *testing.T, topic string, rounds int) {
	t.Helper()
	records, places := testkit.ReadTopic(t, topic), map[string]bool{}
	for _, r := range records {
		places[fmt.Sprint(string(r.Key), "@", r.Partition)] = true
	}
	require.Len(t, records, rounds*placedKeys)
	require.Len(testkit.Promise(t), places, placedKeys, "each key has one partition")
}

func TestANewOutboxPlacesKeysAsWatermillKafkaDoes(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	db, topic := testkit.Migrated(t), testkit.Topic(t, 6)
	publishKeys(t, topic, kafka.PartitionerSarama)
	relayKeys(t, db, topic, kafka.PublisherConfig{})
	requireKeysStayed(t, topic, 2)
}

func TestAPublisherKeepsJavasPartitionerForMessagesWithoutAnOutbox(t *testing.T) {
	t.Parallel()
	db, topic := testkit.Migrated(t), testkit.Topic(t, 6)
	shared := toKafka(t, testkit.Kafka(t), kafka.PublisherConfig{})
	writeKeys(t, db, testkit.Topic(t, 6))
	_, err := relayOnce(t, db, shared)
	require.NoError(t, err)
	publishKeys(t, topic, kafka.PartitionerJava)
	for n := range placedKeys {
		require.NoError(t, shared.Publish(topic, event.New("placed", nil, event.PartitionKey(strconv.Itoa(n+1)))))
	}
	requireKeysStayed(t, topic, 2)
}

func TestARelayWithoutTheSettingFollowsTheOneThatHadIt(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	for _, given := range []kafka.Partitioner{kafka.PartitionerJava, kafka.PartitionerSarama} {
		topic := testkit.Topic(t, 6)
		relayKeys(t, db, topic, kafka.PublisherConfig{Partitioner: given})
		relayKeys(t, db, topic, kafka.PublisherConfig{})
		publishKeys(t, topic, given)
		requireKeysStayed(t, topic, 3)
	}
}

func TestNoKeyMovesIfAWrapperAroundThePublisherComesOrGoes(t *testing.T) {
	t.Parallel()
	type wrap func(*kafka.Publisher) message.Publisher
	bare := func(p *kafka.Publisher) message.Publisher { return p }
	publisher := func(p *kafka.Publisher) message.Publisher { return struct{ message.Publisher }{p} }
	producer := func(p *kafka.Publisher) message.Publisher { return struct{ forwarder.Producer }{p} }
	for name, wraps := range map[string][]wrap{
		"a Publisher comes": {bare, publisher}, "a Publisher goes": {publisher, bare},
		"a Producer comes": {bare, producer}, "a Producer goes": {producer, bare},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, topic := testkit.Migrated(t), testkit.Topic(t, 6)
			for _, wrap := range wraps {
				writeKeys(t, db, topic)
				_, err := relayOnce(t, db, wrap(toKafka(t, testkit.Kafka(t), kafka.PublisherConfig{})))
				require.NoError(t, err)
			}
			requireKeysStayed(t, topic, 2)
		})
	}
}

func TestAWrappedPublisherSendsNothingWhileTheOutboxsPartitionerIsUnknown(t *testing.T) {
	t.Parallel()
	db, topic := testkit.Migrated(t), testkit.Topic(t, 6)
	testkit.Exec(t, db, "alter table millrace.outbox_kafka rename to hidden")
	writeKeys(t, db, topic)
	sent, err := relayOnce(t, db, struct{ forwarder.Producer }{toKafka(t, testkit.Kafka(t), kafka.PublisherConfig{})})
	require.Zero(t, sent)
	require.ErrorContains(t, err, "migrate up")
	require.Zero(t, testkit.Scan[int](t, db, "select count(*) from millrace.outbox_parked"))
}

func TestARunningRelayNoticesAnotherPartitioner(t *testing.T) {
	t.Parallel()
	testkit.AsInReadme(t)
	db, topic, log := testkit.Migrated(t), testkit.Topic(t, 6), &testkit.Log{}
	start := func(given kafka.Partitioner) *forwarder.Forwarder {
		config := forwarder.Config{Outbox: outbox.SubscriberConfig{Lease: 3 * time.Second, PollInterval: 20 * time.Millisecond}}
		f := runLogged(t, db, toKafka(t, testkit.Kafka(t), kafka.PublisherConfig{Partitioner: given}), config, log)
		eventually(t, func() bool { return f.Stats().Registered }, "the relay registers")
		return f
	}
	start("")
	contrary := start(kafka.PartitionerSarama)
	stop(t, start(kafka.PartitionerJava))
	eventually(t, func() bool { return log.Errors("Another relay has replaced") != nil }, "the relay with another setting says so")
	stop(t, contrary)
	require.Equal(t, "java f", testkit.Scan[string](t, db, storedPartitioner), "and does not put its own back")

	// A relay looks once for each renewal of its lease.
	since := testkit.Scan[time.Time](t, db, "select now()")
	eventually(t, func() bool {
		return testkit.Scan[bool](t, db, "select exists (select from millrace.outbox_relay where lease_until > $1::timestamptz + interval '4 s')", since)
	}, "the first relay renews its lease")
	publishKeys(t, topic, kafka.PartitionerJava)
	writeKeys(t, db, topic)
	settled(t, db)
	requireKeysStayed(t, topic, 2)
}

func TestADeadLetterRecordJoinsThoseOfAnotherPartitioner(t *testing.T) {
	t.Parallel()
	db, topic := testkit.Migrated(t), testkit.Topic(t, 6)
	publishKeys(t, topic, kafka.PartitionerJava)
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic, partition_key) values ($1, $2, '1')", header.DeadLetterPrefixOf("billing")+"1", topic)
	sent, err := relayOnce(t, db, toKafka(t, testkit.Kafka(t), kafka.PublisherConfig{}))
	require.NoError(t, err)
	require.Equal(t, 1, sent)
}
