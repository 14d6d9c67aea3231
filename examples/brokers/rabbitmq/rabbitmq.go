// Package rabbitmq connects a pipeline to RabbitMQ.
//
// Each topic is a fanout exchange. Each consumer has a durable classic queue, which delivers one message at a time.
package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/rabbitmq/amqp091-go"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/pipeline"
)

const (
	maxPayloadBytes = 16 << 20  // the default max_message_size of RabbitMQ 4
	maxHeaderBytes  = 127 << 10 // all headers must fit one frame, and the default frame_max is 128 KiB
	maxNameBytes    = 255       // a header's name is an AMQP short string
	headerFraming   = 6         // a header's two lengths and its type
)

// Connect creates a queue for each consumer in topics. List the consumers of all processes, because a queue gets only the events that
// are sent after it was created. The logger is required.
func Connect(url string, topics map[string][]string, logger watermill.LoggerAdapter) (*pipeline.Transport, error) {
	for topic, consumers := range topics {
		for _, consumer := range consumers {
			stock, err := amqp.NewSubscriber(settings(url, consumer), logger)
			if err == nil {
				err = errors.Join(stock.SubscribeInitialize(topic), stock.Close())
			}
			if refusal, ok := errors.AsType[*amqp091.Error](err); ok && refusal.Code == amqp091.PreconditionFailed {
				err = fmt.Errorf(`%w: RabbitMQ cannot change these settings, so follow "Move a consumer"`, err)
			}
			if err != nil {
				return nil, fmt.Errorf("create the queue of consumer %s: %w", consumer, err)
			}
		}
	}
	stock, err := amqp.NewPublisher(settings(url, ""), logger)
	if err != nil {
		return nil, err
	}
	return &pipeline.Transport{
		Publisher: publisher{stock, topics},
		Subscriber: func(consumer string) (message.Subscriber, error) {
			stock, err := amqp.NewSubscriber(settings(url, consumer), logger)
			return subscriber{stock, consumer, topics}, err
		},
		Ping: func(context.Context) error {
			if !stock.IsConnected() { // heartbeats also find a silent server
				return errors.New("not connected to RabbitMQ")
			}
			return nil
		},
	}, nil
}

func settings(url, consumer string) amqp.Config {
	config := amqp.NewDurablePubSubConfig(url, func(topic string) string { return topic + ":" + consumer })
	config.Marshaler = marshaler{}
	config.Connection.Reconnect = amqp.DefaultReconnectConfig()
	config.Connection.Reconnect.BackoffMaxInterval = 2 * time.Second // by default, an outage can last 90 s longer
	// Without ConfirmDelivery, Publish returns before the broker has stored the message.
	config.Publish.ConfirmDelivery = true
	// One process gets one message at a time, so no message overtakes a redelivered one.
	config.Queue.Arguments = amqp091.Table{"x-queue-type": "classic", "x-single-active-consumer": true}
	config.Consume.Qos.PrefetchCount = 1
	return config
}

// subscriber refuses a topic for which Connect has not created its queue.
type subscriber struct {
	message.Subscriber
	consumer string
	topics   map[string][]string
}

func (s subscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	if !slices.Contains(s.topics[topic], s.consumer) {
		return nil, fmt.Errorf("list %s as a consumer of topic %s, or it misses the events from before its first start", s.consumer, topic)
	}
	return s.Subscriber.Subscribe(ctx, topic)
}

// publisher refuses a topic without a queue. RabbitMQ would confirm its messages and drop them. Publish.Mandatory does not help,
// because Watermill does not read returned messages.
type publisher struct {
	*amqp.Publisher
	topics map[string][]string
}

func (p publisher) Publish(topic string, messages ...*message.Message) error {
	if len(p.topics[topic]) == 0 {
		return fmt.Errorf("%w: %s has no queue, so RabbitMQ would drop its events: list a consumer for it", event.ErrTopicUnavailable, topic)
	}
	return p.Publisher.Publish(topic, messages...)
}

// marshaler sends persistent messages, with metadata as headers.
type marshaler struct{ amqp.DefaultMarshaler }

// Marshal refuses an oversized message. RabbitMQ would close the channel or the connection, which looks like an outage.
func (m marshaler) Marshal(msg *message.Message) (amqp091.Publishing, error) {
	headers := 0
	for key, value := range msg.Metadata {
		if len(key) > maxNameBytes {
			return amqp091.Publishing{}, event.Permanent(fmt.Errorf("a metadata key has %d bytes, the limit is %d", len(key), maxNameBytes))
		}
		headers += len(key) + len(value) + headerFraming
	}
	if headers > maxHeaderBytes || len(msg.Payload) > maxPayloadBytes {
		return amqp091.Publishing{}, event.Permanent(fmt.Errorf("payload and metadata have %d and %d bytes, the limits are %d and %d",
			len(msg.Payload), headers, maxPayloadBytes, maxHeaderBytes))
	}
	return m.DefaultMarshaler.Marshal(msg)
}

// Unmarshal turns every header into text. Watermill would fail on a number, and that message would block its queue.
func (m marshaler) Unmarshal(delivery amqp091.Delivery) (*message.Message, error) {
	if delivery.Acknowledger == nil { // Watermill passes on the zero value that it reads from a closed Go channel
		return nil, errors.New("the channel to RabbitMQ is closed")
	}
	for key, value := range delivery.Headers {
		if raw, ok := value.([]byte); ok {
			value = string(raw)
		}
		delivery.Headers[key] = fmt.Sprint(value)
	}
	return m.DefaultMarshaler.Unmarshal(delivery)
}
