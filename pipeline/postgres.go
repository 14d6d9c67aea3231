package pipeline

import (
	"context"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/internal/database/eventlog"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/metrics"
	"github.com/millrace-go/millrace/outbox/pgbroker"
	"github.com/millrace-go/millrace/retention"
	"github.com/millrace-go/millrace/router"
)

// Broker says what takes events from the relay to the consumers. The zero value is Kafka.
type Broker string

// Postgres makes the outbox's database its broker, so that a service needs no Kafka. One process at a time then reads a consumer's
// topic. You can move to Kafka later, but not back: see docs/guides/postgres-alone.md.
const Postgres Broker = "postgres"

// postgresBroker is the outbox's database, through package pgbroker.
type postgresBroker struct {
	p   *Pipeline
	log *pgbroker.Broker
}

func (*postgresBroker) traits() traits {
	return traits{name: string(Postgres), inDatabase: true, deliveries: defaultParallelism}
}

// validate refuses the settings that would change which events a consumer gets, or what is in them.
func (*postgresBroker) validate(c Config) error {
	const (
		asWritten   = "consumers read each event as the outbox has it"
		noOffsets   = "events have no offsets, and a consumer keeps its place in the database"
		oneDatabase = "only consumers of this database can read the events"
	)
	s := c.Subscriber
	errs := []error{refuse("Broker", "Postgres", append([]refusal{
		{"Brokers", len(c.Connection.Brokers) > 0, "a pipeline has one broker"},
		{"Publisher.Marshaler", c.Publisher.Marshaler != nil, asWritten},
		{"Subscriber.Unmarshaler", s.Unmarshaler != nil, asWritten},
		{"Subscriber.StartOffsets", len(s.StartOffsets) > 0, noOffsets},
		{"Subscriber.OffsetStore", s.OffsetStore != nil, noOffsets},
	}, c.otherServices(oneDatabase)...)...)}
	if s.Start != "" && s.Start != kafka.StartOldest && s.Start != kafka.StartNewest {
		errs = append(errs, fmt.Errorf("Subscriber: Start: %q is neither %q nor %q", s.Start, kafka.StartOldest, kafka.StartNewest))
	}
	if err := forPostgres("any", s).Validate(); err != nil {
		errs = append(errs, fmt.Errorf("Subscriber: %w", err))
	}
	return errors.Join(errs...)
}

// forPostgres translates the settings that Kafka and PostgreSQL share.
func forPostgres(consumer string, c kafka.SubscriberConfig) pgbroker.SubscriberConfig {
	return pgbroker.SubscriberConfig{
		Consumer: consumer, StartNewest: c.Start == kafka.StartNewest, StartAt: c.StartAt,
		Parallelism: c.Parallelism, MaxInFlight: c.MaxInFlight, MaxInFlightBytes: c.MaxInFlightBytes,
		NackResendDelay: c.NackResendDelay, Lease: c.SessionTimeout, SaveInterval: c.CommitInterval, CloseTimeout: c.CloseTimeout,
	}
}

// ignored names nothing, because a service may keep its settings for a later switch to Kafka.
func (*postgresBroker) ignored(Config) error { return nil }

func (b *postgresBroker) newRouter(config router.Config) (r *router.Router, err error) {
	p, relay := b.p, config.Forwarder.Outbox
	b.log, err = pgbroker.New(p.db, pgbroker.Config{Schema: config.Schema, DirectURL: relay.DirectURL, ReadDirectLogin: relay.ReadDirectLogin}, p.logger)
	if err != nil {
		return nil, fmt.Errorf("pipeline: %w", err)
	}
	if !config.ConsumeOnly {
		config.Publisher = b.log.Publisher()
	}
	r, err = router.New(p.db, config, p.logger)
	return r, prefixed(err)
}

func (b *postgresBroker) checkStored(ctx context.Context) error {
	return eventlog.Require(ctx, b.p.db, b.p.config.Schema, true)
}

// source reports each topic as one partition, so that Health and the metrics work as on Kafka.
func (b *postgresBroker) source(consumer string, own subscriberConfig) (source, error) {
	config := forPostgres(consumer, own.SubscriberConfig)
	config.MaxInFlight = b.p.config.Subscriber.MaxInFlight // the default of sizedFor is meant for one of many partitions
	subscriber, err := b.log.NewSubscriber(config)
	return source{subscriber, func(context.Context) (all []kafka.PartitionStats, _ error) {
		for _, s := range subscriber.Stats() {
			all = append(all, kafka.PartitionStats{
				Topic: s.Topic, Partitions: 1, End: s.End, Committed: s.Saved, Handled: s.Handled, Lag: s.End - s.Handled,
				InFlight: s.InFlight, InFlightBytes: s.InFlightBytes, OldestUnfinished: s.OldestUnfinished, BusyUntil: s.BusyUntil,
			})
		}
		return all, nil
	}}, err
}

func (b *postgresBroker) listeners() (message.Subscriber, error) {
	shared := b.p.config.Subscriber
	return b.log.NewSubscriber(pgbroker.SubscriberConfig{SaveInterval: shared.CommitInterval, CloseTimeout: shared.CloseTimeout})
}

// upkeep adds nothing, because reconciliation and retention find the log and its cursors in the database.
func (*postgresBroker) upkeep(*ledger.Config, *retention.Config) {}

func (b *postgresBroker) collectors() ([]prometheus.Collector, error) {
	if b.p.config.ConsumeOnly {
		return nil, nil
	}
	cursors, err := metrics.NewCursorCollector(b.p.db, metrics.CursorConfig{Schema: b.p.config.Schema})
	return []prometheus.Collector{cursors}, err
}

func (*postgresBroker) closeCollectors() error { return nil }

func (*postgresBroker) ping(context.Context) error { return nil }

func (*postgresBroker) subscribed() bool { return true }

func (*postgresBroker) close() error { return nil }
