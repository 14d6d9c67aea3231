package cli

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/forwarder"
	"github.com/millrace-go/millrace/internal/carriers"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/process/loop"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/outbox/pgbroker"
)

// relayToLog runs a relay whose broker is PostgreSQL.
func (a *app) relayToLog(ctx context.Context, db *sql.DB, c config.Config, logger watermill.LoggerAdapter, more ...prometheus.Collector) (err error) {
	log, err := pgbroker.New(db, pgbroker.Config{Schema: c.Schema}, logger)
	if err != nil {
		return command.Usage(err)
	}
	publisher := log.Publisher()
	defer func() { err = errors.Join(err, publisher.Close()) }()
	relay, err := forwarder.NewForwarder(db, publisher, forwarderConfig(c), logger)
	if err != nil {
		return command.Usage(err)
	}
	health, err := newHealth(db, c.Schema, true, relay, logger, more...)
	if err != nil {
		return err
	}
	return a.serveRelay(ctx, c.Listen, relay, health, logger)
}

func (a *app) relayToKafka(
	ctx context.Context, db *sql.DB, c config.Config, standBy bool, logger watermill.LoggerAdapter, more ...prometheus.Collector,
) (err error) {
	brokers, err := command.CheckedConnection(ctx, c.Kafka)
	if err != nil {
		return err
	}
	publisher, err := newSender(db, c, brokers, logger)
	if err != nil {
		return command.Usage(err)
	}
	defer func() { err = errors.Join(err, publisher.Close()) }()
	relaying := forwarderConfig(c)
	relaying.Outbox.StandBy = standBy
	relay, err := forwarder.NewForwarder(db, publisher, relaying, logger)
	if err != nil {
		return command.Usage(err)
	}
	receipts, err := newReceipts(db, c, brokers, relay, logger)
	if err != nil {
		return command.Usage(err)
	}
	defer loop.Group{receipts}.Start(ctx, relay.Running())()
	health, err := newHealth(db, c.Schema, false, relay, logger, more...)
	if err != nil {
		return err
	}
	if health.client, err = broker.NewClient(brokers); err != nil {
		return err
	}
	defer health.client.Close()
	health.sends = publisher.Health
	return a.serveRelay(ctx, c.Listen, relay, health, logger)
}

// serveRelay runs the relay and its health endpoints until ctx ends.
func (a *app) serveRelay(ctx context.Context, listen string, relay *forwarder.Forwarder, health *relayHealth, logger watermill.LoggerAdapter) error {
	server, err := serve(ctx, listen, health.handler())
	if err != nil {
		return err
	}
	a.Serves = true
	logger.Info("Relay starts", watermill.LogFields{"listen": server.address()})

	running := make(chan error, 1)
	go func() { running <- relay.Run(context.WithoutCancel(ctx)) }()
	select {
	case err = <-running:
		if !errors.Is(err, outboxdb.ErrCarrier) {
			err = errors.Join(errors.New("the relay stopped unexpectedly"), err)
		}
	case <-server.ended: // close says why
		err = errors.Join(relay.Close(), <-running)
	case <-ctx.Done():
		health.stopping()
		err = errors.Join(relay.Close(), <-running)
	}
	logger.Info("Relay has stopped", nil)
	return errors.Join(err, server.close())
}

// newSender returns the publisher that sends outbox events to Kafka.
func newSender(db *sql.DB, c config.Config, brokers kafka.Connection, logger watermill.LoggerAdapter) (*kafka.Publisher, error) {
	partitions, err := outbox.NewPartitions(db, c.Schema)
	if err != nil {
		return nil, err
	}
	sending := publisherConfig(c, brokers)
	sending.CheckPartitions = partitions.Check
	return kafka.NewPublisher(sending, logger)
}

func publisherConfig(c config.Config, brokers kafka.Connection) kafka.PublisherConfig {
	return kafka.PublisherConfig{
		Connection: brokers, Partitioner: kafka.Partitioner(c.Kafka.Partitioner), Compression: kafka.Compression(c.Kafka.Compression),
		MaxMessageBytes: c.Kafka.MaxMessageBytes, AllowAutoTopicCreation: c.Kafka.CreateTopics, AllowMovedKeys: c.Kafka.AllowMovedKeys,
		CloseTimeout:    time.Second, // the relay has waited already
		MaxRequestBytes: c.Kafka.MaxRequestBytes, DeliveryTimeout: c.Kafka.DeliveryTimeout,
	}
}

func forwarderConfig(c config.Config) forwarder.Config {
	listen := ""
	if c.Relay.WakeUp {
		listen = c.DatabaseURL
	}
	policies := map[string]outbox.Policy{}
	for _, topic := range c.Relay.SkipTopics {
		policies[topic] = outbox.Skip
	}
	return forwarder.Config{Outbox: outbox.SubscriberConfig{
		Schema: c.Schema, Name: c.Relay.Name, Lease: c.Relay.Lease, PollInterval: c.Relay.PollInterval,
		DirectURL: listen, ReadDirectLogin: command.DatabaseLogin(c),
		BatchSize: c.Relay.BatchSize, MaxInFlight: c.Relay.MaxInFlight,
		MaxUnsettled: c.Relay.MaxUnsettled, MaxUnsettledBytes: int64(c.Relay.MaxUnsettledBytes),
		MaxAttempts: c.Relay.MaxAttempts, MinHold: c.Relay.MinHold, MaxHold: c.Relay.MaxHold, Policies: policies,
		SweepInterval: c.Relay.SweepInterval, CloseTimeout: c.Relay.CloseTimeout,
	}}
}

// newReceipts returns the work that takes the relay's place while Debezium is the carrier.
func newReceipts(
	db *sql.DB, c config.Config, brokers kafka.Connection, relay *forwarder.Forwarder, logger watermill.LoggerAdapter,
) (*carriers.Receipts, error) {
	return carriers.NewReceipts(db, carriers.ReceiptsConfig{
		Schema: c.Schema, Kafka: brokers, Name: c.Relay.Name, Lease: c.Relay.Lease, RelayStats: relay.Stats,
	}, logger)
}
