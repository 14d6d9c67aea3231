package forwarder_test

import (
	"database/sql"
	"fmt"
	"hash/crc32"
	"strconv"
	"testing"

	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/admin/outboxstore"
	"github.com/millrace-go/millrace/internal/tools/operate"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/outbox"
)

const storedExceptions = "select coalesce(string_agg(partitioner, ' '), '') from millrace.outbox_topic"

// confirming returns the settings that a pipeline gives its relay's publisher.
func confirming(t *testing.T, db *sql.DB, partitioner kafka.Partitioner) kafka.PublisherConfig {
	t.Helper()
	partitions, err := outbox.NewPartitions(db, "")
	require.NoError(t, err)
	return kafka.PublisherConfig{CheckPartitions: partitions.Check, Partitioner: partitioner}
}

// produceKeys sends the keys from first to last as a client of Java or of librdkafka does.
func produceKeys(t *testing.T, topic string, like kafka.Partitioner, first, last int, headers ...kgo.RecordHeader) {
	t.Helper()
	var hasher kgo.PartitionerHasher
	if like == kafka.PartitionerLibrdkafka {
		hasher = func(key []byte, n int) int { return int(crc32.ChecksumIEEE(key) % uint32(n)) }
	}
	var records []*kgo.Record
	for n := first; n <= last; n++ {
		records = append(records, &kgo.Record{Topic: topic, Key: []byte(strconv.Itoa(n)), Headers: headers})
	}
	require.NoError(t, testkit.Client(t, kgo.RecordPartitioner(kgo.StickyKeyPartitioner(hasher))).ProduceSync(t.Context(), records...).FirstErr())
}

func TestATopicKeepsThePartitionerOfItsEarlierProducer(t *testing.T) {
	t.Parallel()
	for earlier, ours := range map[kafka.Partitioner]kafka.Partitioner{
		kafka.PartitionerJava: kafka.PartitionerSarama, kafka.PartitionerSarama: kafka.PartitionerJava, kafka.PartitionerLibrdkafka: kafka.PartitionerSarama,
	} {
		t.Run(string(earlier), func(t *testing.T) {
			t.Parallel()
			testkit.AsInReadme(t)
			db, own, shared := testkit.Migrated(t), testkit.Topic(t, 6), testkit.Topic(t, 6)
			relayKeys(t, db, own, confirming(t, db, ours))
			if earlier == kafka.PartitionerSarama {
				publishKeys(t, shared, earlier)
			} else {
				produceKeys(t, shared, earlier, 1, placedKeys)
			}
			relayKeys(t, db, shared, confirming(t, db, ""))
			require.EqualValues(t, earlier, testkit.Scan[string](t, db, storedExceptions))

			relayKeys(t, db, shared, confirming(t, db, ours))
			relayKeys(t, db, shared, kafka.PublisherConfig{AllowMovedKeys: true})
			writeKeys(t, db, shared)
			_, err := relayOnce(t, db, struct{ message.Publisher }{toKafka(t, testkit.Kafka(t), confirming(t, db, ours))})
			require.NoError(t, err)
			requireKeysStayed(t, shared, 5)
			relayKeys(t, db, own, confirming(t, db, ""))
			requireKeysStayed(t, own, 2)
		})
	}
}

func TestARelayFollowsAnExceptionThatIsYoungerThanItsLastLook(t *testing.T) {
	t.Parallel()
	for _, wrapped := range []bool{false, true} {
		t.Run(fmt.Sprint("wrapped ", wrapped), func(t *testing.T) {
			t.Parallel()
			db, topic := testkit.Migrated(t), testkit.Topic(t, 6)
			var publisher message.Publisher = toKafka(t, testkit.Kafka(t), confirming(t, db, kafka.PartitionerSarama))
			if wrapped {
				publisher = struct{ message.Publisher }{publisher}
			}
			f, err := forwarder.NewForwarder(db, publisher, forwarder.Config{}, nil)
			require.NoError(t, err)
			defer f.Close()
			writeKeys(t, db, testkit.Topic(t, 6))
			_, err = f.RunOnce(t.Context(), 1000)
			require.NoError(t, err)

			produceKeys(t, topic, kafka.PartitionerJava, 1, placedKeys)
			relayKeys(t, db, topic, confirming(t, db, ""))
			writeKeys(t, db, topic)
			_, err = f.RunOnce(t.Context(), 1000)
			require.NoError(t, err)
			requireKeysStayed(t, topic, 3)
		})
	}
}

func TestATopicGetsAnExceptionOnlyWithProof(t *testing.T) {
	t.Parallel()
	const java, librdkafka, sarama = kafka.PartitionerJava, kafka.PartitionerLibrdkafka, kafka.PartitionerSarama
	watermill := []kgo.RecordHeader{{Key: wkafka.UUIDHeaderKey, Value: []byte("u")}}
	for name, c := range map[string]struct {
		earlier, given, stored kafka.Partitioner
		first, last            int
		headers                []kgo.RecordHeader
		unchecked              bool
		remedy                 string
	}{
		"ten keys":                       {earlier: java, first: 1, last: 10, stored: java},
		"nine keys":                      {earlier: java, first: 1, last: 9, remedy: `to "java", which moves this outbox's keys in other topics`},
		"nine of our keys in librdkafka": {earlier: librdkafka, first: 1, last: 9, remedy: "keep your own Kafka publisher"},
		"nine other keys in librdkafka":  {earlier: librdkafka, first: 101, last: 109},
		"a set Partitioner":              {earlier: java, first: 1, last: 30, given: sarama},
		"a set Partitioner, Watermill":   {earlier: java, first: 1, last: 30, given: sarama, headers: watermill, remedy: "remove PublisherConfig.Partitioner"},
		"no CheckPartitions":             {earlier: java, first: 1, last: 30, unchecked: true, remedy: "set PublisherConfig.CheckPartitions"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, topic := testkit.Migrated(t), testkit.Topic(t, 6)
			for range 2 { // a key counts once
				produceKeys(t, topic, c.earlier, c.first, c.last, c.headers...)
			}
			config := confirming(t, db, c.given)
			if c.unchecked {
				config.CheckPartitions = nil
			}
			testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic, partition_key) values ('e', $1, '1')", topic)
			sent, err := relayOnce(t, db, toKafka(t, testkit.Kafka(t), config))
			require.EqualValues(t, c.stored, testkit.Scan[string](t, db, storedExceptions))
			if c.remedy == "" {
				require.NoError(t, err)
				require.Equal(t, 1, sent)
				return
			}
			require.ErrorIs(t, err, transport.ErrKeysMove)
			require.ErrorContains(t, err, c.remedy)
			require.Zero(t, sent)
		})
	}
}

func TestATopicThatTheOutboxHasWrittenGetsNoException(t *testing.T) {
	t.Parallel()
	db, topic := testkit.Migrated(t), testkit.Topic(t, 6)
	produceKeys(t, topic, kafka.PartitionerJava, 1, placedKeys)
	testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic) values ('keyless', $1)", topic)
	_, err := relayOnce(t, db, toKafka(t, testkit.Kafka(t), kafka.PublisherConfig{AllowMovedKeys: true}))
	require.NoError(t, err)
	relayKeys(t, db, topic, confirming(t, db, ""))
	require.Empty(t, testkit.Scan[string](t, db, storedExceptions))
}

func TestASecondOutboxOnATopicIsNoMove(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		others []kafka.Partitioner
		key    any
	}{
		"without a key":           {[]kafka.Partitioner{kafka.PartitionerSarama}, nil},
		"among two of other rule": {[]kafka.Partitioner{kafka.PartitionerSarama, kafka.PartitionerJava}, "shop"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			db, topic := testkit.Migrated(t), testkit.Topic(t, 6)
			for _, partitioner := range c.others {
				relayKeys(t, testkit.Migrated(t), topic, kafka.PublisherConfig{Partitioner: partitioner, AllowMovedKeys: true})
			}
			testkit.Exec(t, db, "insert into millrace.outbox (event_id, topic, partition_key) values ('e', $1, $2)", topic, c.key)
			sent, err := relayOnce(t, db, toKafka(t, testkit.Kafka(t), confirming(t, db, "")))
			require.NoError(t, err)
			require.Equal(t, 1, sent)
		})
	}
}

func TestAnExceptionOutlastsAddedPartitionsAndKeepsThePreviousReleaseOff(t *testing.T) {
	t.Parallel()
	db, topic := testkit.Migrated(t), testkit.Topic(t, 3)
	produceKeys(t, topic, kafka.PartitionerLibrdkafka, 1, placedKeys)
	relayKeys(t, db, topic, confirming(t, db, ""))
	operator, err := operate.New(db, "ann")
	require.NoError(t, err)
	require.ErrorIs(t, operator.ConfirmPartitions(t.Context(), topic, 3, "as 0.14.0 advises", false), outboxstore.ErrConfirmed)

	testkit.GrowTopic(t, testkit.Kafka(t), topic, 6)
	writeKeys(t, db, topic)
	_, err = relayOnce(t, db, toKafka(t, testkit.Kafka(t), confirming(t, db, "")))
	require.ErrorContains(t, err, "has 6, 3 were confirmed")
	require.NoError(t, operator.ConfirmPartitions(t.Context(), topic, 6, "grown", false))
	require.Equal(t, "librdkafka", testkit.Scan[string](t, db, storedExceptions))

	// These are the statements of 0.14.0.
	require.NotEqual(t, 6, testkit.Scan[int](t, db, "select partitions from millrace.outbox_topic"))
	_, err = db.ExecContext(t.Context(), "update millrace.outbox_topic set partitions = 6")
	require.ErrorContains(t, err, "keys_would_move")
}
