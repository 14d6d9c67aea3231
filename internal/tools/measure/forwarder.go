package measure

import (
	"database/sql"
	"errors"
	"time"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

const (
	forwarderTopic = "outbox"

	// ForwarderTable is the table in which a Forwarder's messages wait.
	ForwarderTable = "watermill_" + forwarderTopic
)

// Forwarder sets up Watermill's forwarder from watermill-sql to watermill-kafka. The zero value has Watermill's defaults, except
// that the aggregate is the record key, because order needs a key.
type Forwarder struct {
	// Tuned reads large batches from a queue table that deletes acknowledged rows, and spares PostgreSQL the parsing of JSON.
	// It also gives the guarantees of Millrace's publisher: all replicas, and idempotent.
	Tuned bool
}

// CreateTables prepares an empty database for Write and Add.
func (f Forwarder) CreateTables(db *sql.DB) error {
	queue, err := wsql.NewSubscriber(wsql.BeginnerFromStdSQL(db), f.queue(), nil)
	if err != nil {
		return err
	}
	return errors.Join(queue.SubscribeInitialize(forwarderTopic), queue.Close())
}

// Write stores messages for a Kafka topic.
func (f Forwarder) Write(tx *sql.Tx, topic string, messages []*message.Message) error {
	queue, err := wsql.NewPublisher(wsql.TxFromStdSQL(tx), wsql.PublisherConfig{SchemaAdapter: f.queue().SchemaAdapter}, nil)
	if err != nil {
		return err
	}
	return forwarder.NewPublisher(queue, forwarder.PublisherConfig{ForwarderTopic: forwarderTopic}).Publish(topic, messages...)
}

// PublisherConfig returns the settings of the publisher for Add.
func (f Forwarder) PublisherConfig(brokers []string) wkafka.PublisherConfig {
	config := wkafka.DefaultSaramaSyncPublisherConfig()
	if f.Tuned {
		config.Producer.RequiredAcks, config.Producer.Idempotent, config.Net.MaxOpenRequests = sarama.WaitForAll, true, 1
	}
	return wkafka.PublisherConfig{
		Brokers: brokers, OverwriteSaramaConfig: config,
		Marshaler: wkafka.NewWithPartitioningMarshaler(func(_ string, msg *message.Message) (string, error) {
			return msg.Metadata[event.AggregateIDKey], nil
		}),
	}
}

// Add adds the forwarder to a router.
func (f Forwarder) Add(router *message.Router, db *sql.DB, publisher message.Publisher, logger watermill.LoggerAdapter) error {
	queue, err := wsql.NewSubscriber(wsql.BeginnerFromStdSQL(db), f.queue(), logger)
	if err != nil {
		return err
	}
	_, err = forwarder.NewForwarder(queue, publisher, logger, forwarder.Config{ForwarderTopic: forwarderTopic, Router: router})
	return err
}

func (f Forwarder) queue() wsql.SubscriberConfig {
	if !f.Tuned {
		return wsql.SubscriberConfig{SchemaAdapter: wsql.DefaultPostgreSQLSchema{}, OffsetsAdapter: wsql.DefaultPostgreSQLOffsetsAdapter{}}
	}
	return wsql.SubscriberConfig{
		SchemaAdapter:  wsql.PostgreSQLQueueSchema{SubscribeBatchSize: 1000, GeneratePayloadType: func(string) string { return "bytea" }},
		OffsetsAdapter: wsql.PostgreSQLQueueOffsetsAdapter{DeleteOnAck: true},
		PollInterval:   10 * time.Millisecond,
	}
}
