//go:build gate

package move_test

import (
	"testing"

	"github.com/IBM/sarama"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/tools/testkit"
)

// The relay reads RequiredAcks by reflection, so this test also fails if watermill-kafka or Sarama moves that setting.
func TestWatermillsKafkaPublisherMustWaitForTheReplicas(t *testing.T) {
	t.Parallel()
	db := testkit.Migrated(t)
	decorated := func(client *sarama.Config) message.Publisher {
		p, err := wkafka.NewPublisher(wkafka.PublisherConfig{Brokers: testkit.Kafka(t), Marshaler: wkafka.DefaultMarshaler{}, OverwriteSaramaConfig: client}, nil)
		require.NoError(t, err)
		t.Cleanup(func() { require.NoError(t, p.Close()) })
		return struct{ message.Publisher }{p}
	}
	_, err := forwarder.NewForwarder(db, decorated(nil), forwarder.Config{}, nil)
	require.ErrorContains(t, err, "sarama.WaitForAll")

	waiting := wkafka.DefaultSaramaSyncPublisherConfig()
	waiting.Producer.RequiredAcks = sarama.WaitForAll
	f, err := forwarder.NewForwarder(db, decorated(waiting), forwarder.Config{}, nil)
	require.NoError(t, err)
	require.NoError(t, f.Close())
}
