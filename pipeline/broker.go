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

// broker is all that a pipeline does differently on Kafka, on PostgreSQL and on a Transport.
type broker interface {
	traits() traits
	// validate names each setting that this broker refuses. Only traits and validate may be called before attach.
	validate(config Config) error
	// attach makes the broker p's, and completes the router's settings with its publisher.
	attach(p *Pipeline, config *router.Config) error

	// source returns a consumer's subscriber for all its topics.
	source(consumer string, config subscriberConfig) (source, error)
	// listeners returns a subscriber that gives each later event to this process.
	listeners() (message.Subscriber, error)
	// upkeep tells reconciliation and retention what they can learn from the broker.
	upkeep(reconciliation *ledger.Config, cleaner *retention.Config)
	// collectors returns the broker's own metrics, which a process with a relay reports.
	collectors() ([]prometheus.Collector, error)
	// ready fails while the process should count as unready because of the broker.
	ready(ctx context.Context) error
	// close releases what the router does not close. It can be called repeatedly.
	close() error
}

// traits are the facts in which brokers differ.
type traits struct {
	name       string // in the log, as MILLRACE_BROKER spells it
	partitions bool   // topics have partitions and offsets
	inDatabase bool   // the outbox's database is the broker
}

// source is a consumer's subscriber.
type source struct {
	Subscriber message.Subscriber
	Stats      func(context.Context) ([]kafka.PartitionStats, error)
}

// broker is the only place that asks which broker a Config names.
func (c Config) broker() broker {
	switch {
	case c.Transport != nil:
		return &transportBroker{Transport: *c.Transport}
	case c.Broker == Postgres:
		return &postgresBroker{}
	}
	return &kafkaBroker{}
}

// refusal is a setting that a broker cannot obey.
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
