package service_test

import (
	"context"
	"database/sql"
	"net/netip"
	"os"
	"testing"
	"time"

	_ "github.com/lib/pq"
	"github.com/stretchr/testify/require"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/tools/service"
)

func TestKafkaKeepsRecordsAndAddressAcrossARestart(t *testing.T) {
	first := startKafka(t, service.KafkaConfig{StateDir: stateDir(t), Real: realKafka()})
	produce(t, first.Brokers(), "kept", "record")
	require.NoError(t, first.Stop())
	require.NoError(t, first.Stop(), "a second stop changes nothing")
	require.False(t, service.Alive(first.PID()))

	second := startKafka(t, first.Config())

	require.Equal(t, first.Brokers(), second.Brokers())
	require.Equal(t, "record", consumeOne(t, second.Brokers(), "kept"))
}

func TestBadConfigurationIsNamedBeforeAnythingStarts(t *testing.T) {
	_, err := service.StartPostgres(t.Context(), service.PostgresConfig{
		Version:  "9",
		Settings: map[string]string{"work_mem": "`reboot`"},
	})
	require.ErrorContains(t, err, "Version")
	require.ErrorContains(t, err, "Settings: work_mem")
	_, err = service.StartKafka(t.Context(), service.KafkaConfig{Settings: map[string]string{"a=b": ""}})
	require.ErrorContains(t, err, "Settings")
}

func startPostgres(t *testing.T, config service.PostgresConfig) *service.Postgres {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	server, err := service.StartPostgres(ctx, config)
	require.NoError(t, err)
	t.Cleanup(func() { _ = server.Stop() })
	return server
}

func startKafka(t *testing.T, config service.KafkaConfig) *service.Kafka {
	t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), startTimeout)
	defer cancel()
	broker, err := service.StartKafka(ctx, config)
	require.NoError(t, err)
	t.Cleanup(func() { _ = broker.Stop() })
	return broker
}

// stateDir is a directory that the user PostgreSQL runs as can enter, unlike t.TempDir, when the tests run as root.
func stateDir(t *testing.T) string {
	t.Helper()
	dir, err := os.MkdirTemp("", "millrace-test-")
	require.NoError(t, err)
	t.Cleanup(func() { require.NoError(t, os.RemoveAll(dir)) })
	return dir
}

// query returns the first column of the first row, or "" when there is none.
func query(t *testing.T, dsn, statement string) string {
	t.Helper()
	db, err := sql.Open("postgres", dsn)
	require.NoError(t, err)
	defer db.Close()
	rows, err := db.QueryContext(t.Context(), statement)
	require.NoError(t, err)
	defer rows.Close()
	var value string
	if rows.Next() {
		require.NoError(t, rows.Scan(&value))
	}
	require.NoError(t, rows.Err())
	return value
}

func produce(t *testing.T, brokers []string, topic, value string) {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.AllowAutoTopicCreation())
	require.NoError(t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	require.NoError(t, client.ProduceSync(ctx, &kgo.Record{Topic: topic, Value: []byte(value)}).FirstErr())
}

func consumeOne(t *testing.T, brokers []string, topic string) string {
	t.Helper()
	client, err := kgo.NewClient(kgo.SeedBrokers(brokers...), kgo.ConsumeTopics(topic),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtStart()))
	require.NoError(t, err)
	defer client.Close()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	fetches := client.PollFetches(ctx)
	require.NoError(t, fetches.Err())
	require.Equal(t, 1, fetches.NumRecords())
	return string(fetches.Records()[0].Value)
}

// While a server starts or restarts, its port is closed. Linux gives the ports from 32768 on to any socket that asks for one.
func TestAServerGetsNoPortThatTheSystemAssigns(t *testing.T) {
	broker := startKafka(t, service.KafkaConfig{StateDir: stateDir(t)})

	address, err := netip.ParseAddrPort(broker.Brokers()[0])

	require.NoError(t, err)
	require.Less(t, address.Port(), uint16(32768))
}
