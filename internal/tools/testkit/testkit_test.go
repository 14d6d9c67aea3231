// Slower tests of this package run with: go test -tags gate,full ./internal/tools/testkit

package testkit_test

import (
	"context"
	"database/sql"
	"testing"
	"time"

	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"
	"go.uber.org/goleak"

	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

func TestDatabasesOfTwoTestsShareNothing(t *testing.T) {
	first, second := testkit.DB(t), testkit.DB(t)
	testkit.Exec(t, first, "create table t (id int)")
	require.Zero(t, testkit.Scan[int](t, second, "select count(*) from pg_tables where schemaname = 'public'"))
}

func TestAMigratedDatabaseHasTheSchema(t *testing.T) {
	require.Equal(t, 1, testkit.Scan[int](t, testkit.Migrated(t), "select count(*) from pg_namespace where nspname = 'millrace'"))
}

func TestBothDriversOpenTheDSN(t *testing.T) {
	dsn := testkit.DSN(t)
	for _, driver := range []string{"postgres", "pgx"} {
		require.Equal(t, "UTF8", testkit.Scan[string](t, testkit.Open(t, driver, dsn), "show server_encoding"))
	}
}

func TestADatabaseIsDroppedUnderOpenTransactions(t *testing.T) {
	var dsn string
	t.Run("leaves a transaction open", func(t *testing.T) {
		var left *sql.Tx
		t.Cleanup(func() { _ = left.Rollback() }) // runs last, when the server has cut the connection
		dsn = testkit.DSN(t)
		var err error
		left, err = testkit.Open(t, "postgres", dsn).Begin()
		require.NoError(t, err)
	})
	require.Error(t, testkit.Open(t, "postgres", dsn).Ping())
}

func TestReadTopicReturnsEveryRecordOfEveryPartition(t *testing.T) {
	topic := testkit.Topic(t, 3)
	require.NoError(t, naming.ValidateTopic(topic))
	require.Empty(t, testkit.ReadTopic(t, topic))

	produce(t, testkit.Kafka(t), topic, 0, "a", "b")
	produce(t, testkit.Kafka(t), topic, 2, "c")

	var values []string
	for _, record := range testkit.ReadTopic(t, topic) {
		values = append(values, string(record.Value))
	}
	require.Equal(t, []string{"a", "b", "c"}, values)
}

func TestAKilledBrokerComesBackUnderItsAddressWithItsRecords(t *testing.T) {
	broker := testkit.StartKafka(t, "message.max.bytes=2000000")
	topic := testkit.TopicOn(t, broker.Brokers(), 1)
	produce(t, broker.Brokers(), topic, 0, "record")

	testkit.Kill(t, broker.PID())
	again := testkit.RestartKafka(t, broker)

	require.Equal(t, broker.Brokers(), again.Brokers())
	records := testkit.ReadTopicOn(t, again.Brokers(), topic)
	require.Len(t, records, 1)
	require.Equal(t, "record", string(records[0].Value))
}

func TestNamesAreFreshAndLegalWhateverTheTestIsCalled(t *testing.T) {
	t.Run("ä / name \"with\" everything, longer than what PostgreSQL and Kafka would take as an identifier", func(t *testing.T) {
		group := testkit.Group(t)
		require.NotEqual(t, group, testkit.Group(t))
		require.NoError(t, naming.ValidateTopic(group))
		require.NoError(t, testkit.DB(t).Ping())
	})
}

func produce(t *testing.T, brokers []string, topic string, partition int32, values ...string) {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	require.NoError(t, err)
	defer client.Close()
	for _, value := range values {
		record := &kgo.Record{Topic: topic, Partition: partition, Value: []byte(value)}
		require.NoError(t, client.ProduceSync(ctx, record).FirstErr())
	}
}
