package kafka

import (
	"context"
	"fmt"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/kafka/internal/producer"
)

// Publisher sends messages to Kafka. A message counts as sent when every in-sync replica has acknowledged it. A Publisher is safe
// for concurrent use. To use it for several handlers of a router, give them [Publisher.Shared].
//
// Each partition has one send queue. The queue sends a chunk of messages as one record batch, and waits for the answer before it
// sends the next chunk. Later messages therefore never overtake a refused message.
type Publisher struct {
	config     PublisherConfig
	logger     watermill.LoggerAdapter
	producer   *producer.Producer
	inspecting chan struct{} // a semaphore that limits how many topics CheckKeys reads at once

	clusterSlot //nolint:unused // package transport reaches it through a promoted method
}

// clusterSlot tells a relay the publisher's cluster and partitioner. Only package transport can read it.
type clusterSlot = transport.Cluster //nolint:unused // as its field

var _ message.Publisher = (*Publisher)(nil)

// NewPublisher returns a Publisher. It does not connect, so unreachable brokers show as errors of Publish and Produce.
func NewPublisher(config PublisherConfig, logger watermill.LoggerAdapter) (*Publisher, error) {
	if logger == nil {
		logger = watermill.NopLogger{}
	}
	config.setDefaults()
	if err := config.Validate(); err != nil {
		return nil, fmt.Errorf("kafka: invalid PublisherConfig: %w", err)
	}
	compressor, err := kgo.DefaultCompressor(codecs[config.Compression])
	if err != nil {
		return nil, fmt.Errorf("kafka: compression: %w", err)
	}
	p := &Publisher{config: config, logger: logger, inspecting: make(chan struct{}, inspectedAtOnce)}
	_, own := config.Marshaler.(Marshaler)
	p.producer, err = producer.New(producer.Config{
		Connect: p.connect, Record: p.record, OtherKeys: !own, Partition: p.partition, Compressor: compressor,
		ClientID: config.Connection.ClientID, MaxMessageBytes: config.MaxMessageBytes, MaxRequestBytes: config.MaxRequestBytes,
		ChunkSize: config.ChunkSize, DeliveryTimeout: config.DeliveryTimeout, CloseTimeout: config.CloseTimeout,
		MetadataMaxAge: config.MetadataMaxAge, AllowAutoTopicCreation: config.AllowAutoTopicCreation, CheckPartitions: config.CheckPartitions,
	}, logger)
	if err != nil {
		return nil, fmt.Errorf("kafka: make client: %w", err)
	}
	transport.SetKafka(p, &transport.Kafka{
		AskCluster: p.producer.AskCluster, Look: p.look, Confirm: p.confirm, Cluster: p.producer.Cluster, WhyWait: p.producer.WhyWait,
		Partitioner: string(config.Partitioner), Recognise: p.recognise,
	}, nil)
	return p, nil
}

// Publish sends the messages, in order for each partition. It returns when every message is acknowledged or has failed. If a
// message's context ends first, Publish stops waiting for that message, and its outcome is unknown. Without messages Publish does
// nothing. If a message is nil, Publish sends none and returns event.ErrInvalid.
//
// The error joins all failures and names their event_ids. It can match ErrUnknownTopic, ErrTooLarge (permanent)
// and ErrClosed. event.ErrNotAttempted marks a message that was not sent because an earlier message failed.
func (p *Publisher) Publish(topic string, messages ...*message.Message) error {
	if err := p.producer.Publish(topic, messages); err != nil {
		return fmt.Errorf("kafka: publish to %q: %w", topic, err)
	}
	return nil
}

// Produce is the asynchronous form of Publish, which the relay uses. It queues the messages and returns without waiting for a broker.
// Make the calls for one topic one after another: their order is the order on each partition. The queues have no limit, so you must
// limit how much you queue.
//
// onResult is called once for each message, in order for each partition and concurrently for different partitions. It must return
// quickly, because its send queue waits. It runs inside Produce only if the publisher is closed.
//
// generation is a number of your choice that keeps the order after a failure. Once a message fails, its partition sends no more
// messages with the same or a lower generation. They fail with event.ErrNotAttempted. To continue, send again from the first
// unacknowledged message, with a higher generation. For example, if B of A, B, C fails in generation 1, C is not sent, and you produce
// B and C in generation 2.
//
// If ctx ends before a message is sent, the message fails with event.ErrNotAttempted and the cause.
//
// A permanent error (event.IsPermanent) concerns only its message: ErrTooLarge, an invalid topic name, or a record that the
// broker refused when sent alone. Any other error is not the message's fault, and the outcome may be unknown. Until a topic's
// partitions are known, each failure concerns the whole topic: ErrUnknownTopic, a missing privilege, an error of
// PublisherConfig.CheckPartitions, or no answer from any broker.
func (p *Publisher) Produce(
	ctx context.Context,
	topic string,
	generation uint64,
	messages []*message.Message,
	onResult func(i int, receipt event.Receipt, err error),
) {
	// A panic of onResult is deliberately not recovered. The caller of Produce would otherwise wait for ever for the lost result.
	p.producer.Produce(ctx, topic, generation, messages, onResult)
}

// Partitions returns the partition count that the publisher uses for the topic. It asks the cluster if the count is unknown. The
// error can match ErrUnknownTopic, ErrClosed or the error of PublisherConfig.CheckPartitions.
func (p *Publisher) Partitions(ctx context.Context, topic string) (int32, error) {
	n, err := p.producer.Partitions(ctx, topic)
	if err != nil {
		return 0, fmt.Errorf("kafka: partitions of %q: %w", topic, err)
	}
	return n, nil
}

func (p *Publisher) look(ctx context.Context, topic string) error {
	return p.confirm(transport.OnlyLook(ctx), topic)
}

func (p *Publisher) confirm(ctx context.Context, topic string) error {
	_, err := p.Partitions(ctx, topic)
	return err
}

// Shared returns a view of the publisher whose Close does nothing. Give it to the handlers of a Watermill router, which closes a
// handler's publisher when that handler ends. Close the Publisher itself after the router has stopped.
func (p *Publisher) Shared() message.Publisher { return unclosable{p} }

type unclosable struct{ *Publisher }

func (unclosable) Close() error { return nil }

// Close refuses further messages and waits up to CloseTimeout for the queued ones. Messages that are still unsent then fail with
// event.ErrNotAttempted. When Close returns, every result has been reported. A second call waits for the first.
func (p *Publisher) Close() error {
	p.producer.Close()
	return nil
}

// record marshals a message. If marshaling fails, it returns the error together with a record that has only topic and key. The key tells
// the producer which partition the failure must block. A user's Marshaler might have chosen another key, so with such a Marshaler the
// failure blocks all partitions.
func (p *Publisher) record(topic string, msg *message.Message) (*kgo.Record, error) {
	record, err := p.marshal(topic, msg)
	if err == nil {
		record.Topic = topic
		return record, nil
	}
	unmarshaled := &kgo.Record{Topic: topic}
	if key, ok := event.Key(msg); ok {
		unmarshaled.Key = []byte(key)
	}
	return unmarshaled, event.Permanent(event.Classify(fmt.Errorf("marshal: %w", err), "invalid_record"))
}

func (p *Publisher) marshal(topic string, msg *message.Message) (*kgo.Record, error) {
	if own, ok := p.config.Marshaler.(Marshaler); ok {
		return own.record(topic, msg)
	}
	return guard.Ask(p.logger, "Marshaler", func() (*kgo.Record, error) {
		marshaled, err := p.config.Marshaler.Marshal(topic, msg)
		if err != nil {
			return nil, err
		}
		return producerRecord(marshaled)
	})
}

// connect returns a client for the broker at address, or for the whole cluster if address is empty.
func (p *Publisher) connect(address string) (*kgo.Client, error) {
	connection := p.config.Connection
	if address != "" {
		connection.Brokers = []string{address}
	}
	return kgo.NewClient(append(connection.Options(p.logger), kgo.RequiredAcks(kgo.AllISRAcks()))...)
}
