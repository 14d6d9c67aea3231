package pipeline

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/carriers"
	"github.com/millrace-go/millrace/internal/database/eventlog"
	"github.com/millrace-go/millrace/internal/database/home"
	"github.com/millrace-go/millrace/internal/process/loop"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/metrics"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/retention"
	"github.com/millrace-go/millrace/router"
)

// kafkaBroker is Kafka, through package kafka.
type kafkaBroker struct {
	p       *Pipeline
	metrics atomic.Pointer[metrics.KafkaCollector] // nil before Endpoints
}

func (*kafkaBroker) traits() traits {
	return traits{name: "kafka", partitions: true, deliveries: defaultParallelism}
}

func (*kafkaBroker) validate(c Config) error {
	switch {
	case c.Broker != "":
		return fmt.Errorf("Broker: %q is unknown: use pipeline.Postgres, or leave it empty for Kafka or a Transport", c.Broker)
	case len(c.Connection.Brokers) == 0:
		return errors.New("Brokers: missing: list Kafka's addresses, set Broker to pipeline.Postgres, or set Transport for another broker")
	}
	var errs []error
	if err := c.Publisher.Validate(); err != nil {
		errs = append(errs, fmt.Errorf("Publisher: %w", err))
	}
	if err := sizedFor(c.Subscriber, c.Batch, 0).Validate(); err != nil {
		errs = append(errs, fmt.Errorf("Subscriber: %w", err))
	}
	return errors.Join(errs...)
}

func (b *kafkaBroker) newRouter(config router.Config) (*router.Router, error) {
	if err := b.complete(&config); err != nil {
		return nil, fmt.Errorf("pipeline: %w", err)
	}
	r, err := router.New(b.p.db, config, b.p.logger)
	switch {
	case err == nil:
		home.SetKafka(r.Outbox(), b.p.config.Connection.Brokers)
		return r, nil
	case config.Publisher != nil:
		return nil, errors.Join(prefixed(err), config.Publisher.Close())
	}
	return nil, prefixed(err)
}

// complete adds the publisher and the tracer to the router's settings, and the defaults that need the database to the pipeline's.
func (b *kafkaBroker) complete(config *router.Config) (err error) {
	p := b.p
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

func (b *kafkaBroker) checkStored(ctx context.Context) error {
	return eventlog.Require(ctx, b.p.db, b.p.config.Schema, false)
}

// source returns a member of the consumer's group.
func (b *kafkaBroker) source(consumer string, own subscriberConfig) (source, error) {
	p, config, before := b.p, own.SubscriberConfig, own.OnLost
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

func (b *kafkaBroker) listeners() (message.Subscriber, error) {
	shared := b.p.config.Subscriber
	return kafka.NewSubscriber(kafka.SubscriberConfig{
		Connection: shared.Connection, Unmarshaler: shared.Unmarshaler,
		MetadataMaxAge: shared.MetadataMaxAge, CloseTimeout: shared.CloseTimeout, StartAt: time.Now(),
	}, b.p.logger)
}

func (b *kafkaBroker) upkeep(reconciliation *ledger.Config, cleaner *retention.Config) {
	facts := brokerFacts{b.p.config.Connection, b.p.logger}
	if len(reconciliation.Connection.Brokers) == 0 {
		reconciliation.Connection = facts.connection
	}
	if cleaner.Committed == nil {
		cleaner.Committed = facts.committed
	}
	if cleaner.UnreadSince == nil {
		cleaner.UnreadSince = facts.unreadSince
	}
	if cleaner.Retained == nil {
		cleaner.Retained = facts.retained
	}
}

func (b *kafkaBroker) collectors() ([]prometheus.Collector, error) {
	if b.p.config.ConsumeOnly {
		return nil, nil
	}
	collector, err := metrics.NewKafkaCollector(b.p.db, metrics.KafkaConfig{Schema: b.p.config.Schema, Connection: b.p.config.Connection})
	if err != nil {
		return nil, err
	}
	b.metrics.Store(collector)
	return []prometheus.Collector{collector}, nil
}

func (*kafkaBroker) ping(context.Context) error { return nil }

func (*kafkaBroker) subscribed() bool { return true }

func (*kafkaBroker) close() error { return nil }

func (b *kafkaBroker) closeCollectors() error {
	if collector := b.metrics.Swap(nil); collector != nil {
		return collector.Close()
	}
	return nil
}

// kafkaTracer names the broker in every step, also in writes and replays, which cannot know it.
type kafkaTracer struct{ event.Tracer }

func (t kafkaTracer) StartStep(step event.Step, msg *message.Message) func(event.StepResult) {
	step.System = "kafka"
	return t.Tracer.StartStep(step, msg)
}
