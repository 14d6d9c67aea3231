package pipeline

import (
	"context"
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/retention"
	"github.com/millrace-go/millrace/router"
)

// Transport is any broker that has a Watermill publisher and subscriber.
type Transport struct {
	// Publisher sends the relay's events.
	Publisher message.Publisher
	// Subscriber is called once for each consumer, and its result reads all of that consumer's topics.
	Subscriber func(consumer string) (message.Subscriber, error)
	// Ping is optional. /readyz and Health fail while it fails.
	Ping func(ctx context.Context) error
	// MaxMessageBytes is the size of the largest message that the broker takes.
	MaxMessageBytes int
}

type transportBroker struct {
	Transport
	p *Pipeline
}

func (*transportBroker) traits() traits { return traits{name: "other"} }

func (b *transportBroker) validate(c Config) error {
	if b.Publisher == nil && !c.ConsumeOnly {
		return errors.New("Transport.Publisher: missing: set it, or set ConsumeOnly if other processes relay the events")
	}
	return nil
}

func (b *transportBroker) attach(p *Pipeline, config *router.Config) error {
	b.p, config.Publisher, config.MaxMessageBytes = p, b.Publisher, b.MaxMessageBytes
	return nil
}

func (b *transportBroker) source(consumer string, _ subscriberConfig) (source, error) {
	if b.Subscriber == nil {
		return source{}, errors.New("it has no subscriber: set Transport.Subscriber")
	}
	subscriber, err := b.Subscriber(consumer)
	return source{subscriber, func(context.Context) ([]kafka.PartitionStats, error) { return nil, nil }}, err
}

func (*transportBroker) listeners() (message.Subscriber, error) {
	return nil, errors.New("Listen does not work with a Transport")
}

func (*transportBroker) upkeep(reconciliation *ledger.Config, _ *retention.Config) {
	reconciliation.OtherBroker = true
}

func (*transportBroker) collectors() ([]prometheus.Collector, error) { return nil, nil }

func (b *transportBroker) ready(ctx context.Context) error {
	if b.Ping == nil {
		return nil
	}
	return guard.Call(b.p.logger, "Transport.Ping", func() error { return b.Ping(ctx) })
}

func (*transportBroker) close() error { return nil }
