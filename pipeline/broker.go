package pipeline

import (
	"context"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/retention"
	"github.com/millrace-go/millrace/router"
)

// broker has the steps that differ between Kafka, PostgreSQL and a Transport.
type broker interface {
	traits() traits
	// validate names each setting that this broker refuses. config has its defaults.
	validate(config Config) error
	// ignored names the settings that have no effect. config is as the user wrote it.
	ignored(config Config) error
	// newRouter completes the router's settings with the broker's publisher, and returns that router.
	newRouter(config router.Config) (*router.Router, error)
	// checkStored fails if the database has stored another broker. The database knows only whether PostgreSQL is the broker.
	checkStored(ctx context.Context) error

	// source returns a consumer's subscriber for all its topics.
	source(consumer string, config subscriberConfig) (source, error)
	// listeners returns a subscriber that gives each later event to this process.
	listeners() (message.Subscriber, error)
	// upkeep tells reconciliation and retention what they can learn from the broker.
	upkeep(reconciliation *ledger.Config, cleaner *retention.Config)
	// collectors returns the broker's own metrics.
	collectors() ([]prometheus.Collector, error)
	// closeCollectors is not part of close, because the metrics are still served after Run.
	closeCollectors() error
	// ping fails if the user's own check of the broker fails. The probes ask the database anyway, and Health asks Kafka through Stats.
	ping(ctx context.Context) error
	// subscribed returns false if /readyz must fail because a subscription is down.
	subscribed() bool
	// close releases what the router does not close. It can be called repeatedly.
	close() error
}

// traits are the facts in which brokers differ.
type traits struct {
	name       string // in the log, as MILLRACE_BROKER spells it
	partitions bool   // topics have partitions and offsets
	inDatabase bool   // the outbox's database is the broker
	deliveries int    // how many events a subscriber without Parallelism is assumed to deliver at once
}

// source is a consumer's subscriber.
type source struct {
	Subscriber message.Subscriber
	Stats      func(context.Context) ([]kafka.PartitionStats, error)
}

// broker is the only place that asks which broker a Config names. p may be nil if only validate is called.
func (c Config) broker(p *Pipeline) broker {
	switch {
	case c.Transport != nil:
		return &transportBroker{p: p, transport: *c.Transport}
	case c.Broker == Postgres:
		return &postgresBroker{p: p}
	}
	return &kafkaBroker{p: p}
}

// refusal is a setting that a broker cannot obey, and so refuses or ignores.
type refusal struct {
	name   string
	set    bool
	reason string
}

// refuse names each of the settings that is set. choice is the field that chose the broker, and with names that broker.
func refuse(choice, with string, settings ...refusal) error {
	var errs []error
	for _, setting := range settings {
		if setting.set {
			errs = append(errs, fmt.Errorf("%s: remove it or %s: with %s, %s", setting.name, choice, with, setting.reason))
		}
	}
	return errors.Join(errs...)
}

// otherServices returns the settings for the consumers of other services, which can be checked only by Kafka's offsets.
func (c Config) otherServices(reason string) []refusal {
	return []refusal{
		{"Upkeep.Ledger.Peers", len(c.Upkeep.Ledger.Peers) > 0, reason},
		{"Upkeep.Ledger.Readers", len(c.Upkeep.Ledger.Readers) > 0, reason},
		{"Upkeep.Retention.Peers", len(c.Upkeep.Retention.Peers) > 0, reason},
		{"Upkeep.Retention.Readers", len(c.Upkeep.Retention.Readers) > 0, reason},
	}
}
