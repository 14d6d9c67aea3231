package main

import (
	"database/sql"
	"errors"
	"strings"

	"github.com/IBM/sarama"
	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	wsql "github.com/ThreeDotsLabs/watermill-sql/v4/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/tools/measure"
)

func (t *queueTurn) kafkaPubSub(logger watermill.LoggerAdapter) (pubSub, error) {
	return t.kafkaPubSubWith(wkafka.DefaultSaramaSyncPublisherConfig(), logger)
}

func (t *queueTurn) kafkaPubSubWith(producer *sarama.Config, logger watermill.LoggerAdapter) (pubSub, error) {
	distant := func(c *sarama.Config) *sarama.Config {
		c.Net.Proxy.Enable, c.Net.Proxy.Dialer, c.Consumer.Offsets.Initial = true, &t.distance, sarama.OffsetOldest
		return c
	}
	marshaler := wkafka.NewWithPartitioningMarshaler(func(_ string, msg *message.Message) (string, error) {
		return msg.Metadata[event.PartitionKeyKey], nil
	})
	publisher, err := wkafka.NewPublisher(wkafka.PublisherConfig{
		Brokers: t.brokers, Marshaler: marshaler, OverwriteSaramaConfig: distant(producer),
	}, logger)
	return pubSub{Publisher: publisher, close: publisher.Close, subscriber: func(group string) (message.Subscriber, error) {
		return wkafka.NewSubscriber(wkafka.SubscriberConfig{
			Brokers: t.brokers, ConsumerGroup: group, Unmarshaler: marshaler, OverwriteSaramaConfig: distant(wkafka.DefaultSaramaSubscriberConfig()),
		}, logger)
	}}, err
}

// forwardedPubSub publishes through the tuned forwarder. A call is one statement without a transaction, as on Millrace.
func (t *queueTurn) forwardedPubSub(logger watermill.LoggerAdapter) (pubSub, error) {
	relay := measure.Forwarder{Tuned: true}
	if err := relay.CreateTables(t.db); err != nil {
		return pubSub{}, err
	}
	ps, db, err := t.openForwarder(relay, logger)
	if err != nil {
		return pubSub{}, err
	}
	table, err := wsql.NewPublisher(wsql.BeginnerFromStdSQL(db), wsql.PublisherConfig{SchemaAdapter: wsql.PostgreSQLQueueSchema{}}, logger)
	if err != nil {
		return pubSub{}, errors.Join(err, ps.close())
	}
	ps.Publisher = forwarder.NewPublisher(table, forwarder.PublisherConfig{ForwarderTopic: strings.TrimPrefix(measure.ForwarderTable, "watermill_")})
	return ps, nil
}

// openForwarder returns a pubSub whose relay is Watermill's forwarder, and whose publisher sends directly to Kafka. Its close also
// closes the pool.
func (t *queueTurn) openForwarder(relay measure.Forwarder, logger watermill.LoggerAdapter) (pubSub, *sql.DB, error) {
	ps, err := t.kafkaPubSubWith(relay.PublisherConfig(t.brokers).OverwriteSaramaConfig, logger)
	if err != nil {
		return pubSub{}, nil, err
	}
	db, err := t.openDB(driverPGX)
	if err != nil {
		return pubSub{}, nil, errors.Join(err, ps.close())
	}
	router, publisher := message.NewDefaultRouter(logger), ps.Publisher
	ps.relay, ps.close = router.Run, func() error { return errors.Join(publisher.Close(), db.Close()) }
	if err := relay.Add(router, db, publisher, logger); err != nil {
		return pubSub{}, nil, errors.Join(err, ps.close())
	}
	return ps, db, nil
}
