package pipeline

import (
	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/carriers"
	"github.com/millrace-go/millrace/internal/process/loop"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/router"
)

// onKafka completes the router's settings for Kafka as the broker.
func (p *Pipeline) onKafka(config *router.Config) (err error) {
	if config.Tracer != nil {
		config.Tracer = kafkaTracer{config.Tracer}
	}
	if p.config.Subscriber.OffsetStore == nil {
		if p.config.Subscriber.OffsetStore, err = inbox.NewStore(p.db, inbox.Config{Schema: p.config.Schema}); err != nil {
			return err
		}
	}
	if p.config.ConsumeOnly {
		return nil
	}
	if err := p.composeReceipts(&config.Forwarder.Outbox); err != nil {
		return err
	}
	if p.config.Publisher.CheckPartitions == nil {
		partitions, err := outbox.NewPartitions(p.db, p.config.Schema)
		if err != nil {
			return err
		}
		p.config.Publisher.CheckPartitions = partitions.Check
	}
	config.Publisher, err = kafka.NewPublisher(p.config.Publisher, p.logger)
	return err
}

// composeReceipts makes the relay follow the carrier. Under Debezium it only fires timers, and the receipts come from the topics.
func (p *Pipeline) composeReceipts(relay *outbox.SubscriberConfig) error {
	relay.StandBy = true
	receipts, err := carriers.NewReceipts(p.db, carriers.ReceiptsConfig{
		Schema: p.config.Schema, Kafka: p.config.Connection, Name: relay.Name, Lease: relay.Lease, RelayStats: p.RelayStats,
	}, p.logger)
	p.receipts = loop.Group{receipts}
	return err
}

// kafkaSource returns a member of the consumer's group. The caller holds mu.
func (p *Pipeline) kafkaSource(consumer string) (source, error) {
	config, before := p.adding, p.adding.OnLost
	config.ConsumerGroup = consumer
	config.OnLost = func(lost kafka.Lost) {
		if before != nil {
			before(lost)
		}
		if p.config.OnLost != nil {
			p.config.OnLost(consumer, lost)
		}
		if collector := p.subscriberMetrics.Load(); collector != nil {
			collector.Lost(consumer, lost)
		}
	}
	subscriber, err := kafka.NewSubscriber(config, p.logger.With(watermill.LogFields{"consumer": consumer}))
	return source{subscriber, subscriber.Stats}, err
}

// kafkaTracer names the broker in every step, also in writes and replays, which cannot know it.
type kafkaTracer struct{ event.Tracer }

func (t kafkaTracer) StartStep(step event.Step, msg *message.Message) func(event.StepResult) {
	step.System = "kafka"
	return t.Tracer.StartStep(step, msg)
}
