//go:build gate

package alone_test

import (
	"testing"

	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/pipeline"
	"github.com/millrace-go/millrace/retention"
)

var onKafka = pipeline.Config{Brokers: []string{"kafka.invalid:9092"}} // Open contacts no broker

func TestOpenNeedsNoKafka(t *testing.T) {
	t.Parallel()
	db, dsn := newDatabase(t)
	p := open(t, dsn, onPostgres)
	require.NoError(t, p.Consume("books", handlers.ConsumerConfig{}, deposited.On(book("books"))))
	write(t, p, 3, 1, 5)
	testkit.Run(t, p)
	requireOnceAndInOrder(t, db, 15)
	require.NoError(t, p.Health(t.Context()))
	require.Equal(t, 15, testkit.Scan[int](t, db, "select count(record_time) from millrace.inbox where kafka_partition is null and kafka_offset is null"))
}

func TestOpenRefusesAnotherBroker(t *testing.T) {
	t.Parallel()
	db, dsn := newDatabase(t)
	open(t, dsn, onPostgres)
	_, err := pipeline.Open(t.Context(), dsn, onKafka, nil)
	require.ErrorContains(t, err, "millrace broker switch kafka")

	testkit.Exec(t, db, "update millrace.outbox_carrier set broker = 'outside', log_closed_at = now()")
	open(t, dsn, onKafka)
	_, err = pipeline.Open(t.Context(), dsn, onPostgres, nil)
	require.ErrorContains(t, err, "was switched to Kafka")
}

func TestPostgresIsOnlyChosenOnPurpose(t *testing.T) {
	t.Parallel()
	for want, config := range map[string]pipeline.Config{
		"Brokers: missing":        {},
		`"Postgres" is unknown`:   {Broker: "Postgres"},
		"has one broker":          {Broker: pipeline.Postgres, Brokers: onKafka.Brokers},
		"Subscriber.StartOffsets": {Broker: pipeline.Postgres, Subscriber: kafka.SubscriberConfig{StartOffsets: map[int32]int64{0: 7}}},
		"Publisher.Marshaler":     {Broker: pipeline.Postgres, Publisher: kafka.PublisherConfig{Marshaler: kafka.Marshaler{}}},
		"Retention.Peers":         {Broker: pipeline.Postgres, Upkeep: pipeline.UpkeepConfig{Retention: retention.Config{Peers: []string{"billing"}}}},
	} {
		require.ErrorContains(t, config.Validate(), want)
	}
}
