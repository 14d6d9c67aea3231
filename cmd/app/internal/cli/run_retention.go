package cli

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/status/topicinfo"
	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/retention"
)

// roleRetention deletes old rows that a reconciliation has accounted for.
const roleRetention = "retention"

const topicsReadSQL = `select distinct topic from {{schema}}.inbox_topic order by topic`

// retentionConfig converts the settings. It leaves out the fields that need the brokers.
func retentionConfig(c config.Config) retention.Config {
	r := c.Retention
	var peers []string
	for _, p := range c.Peers {
		peers = append(peers, p.Name)
	}
	return retention.Config{
		Schema: c.Schema, Inbox: c.Inbox.DedupWindow, Outbox: r.Outbox, InboxDuplicates: r.InboxDuplicates, Parked: r.Parked,
		Audit: r.Audit, Replays: r.Replays, ExternalEffects: r.ExternalEffects, Findings: r.Findings,
		ReplayHorizon: r.ReplayHorizon, RelayLease: c.Relay.Lease, AcceptUnlimitedTopics: r.AcceptUnlimitedTopics,
		Interval: r.Interval, BatchSize: r.BatchSize, MaxReplicationLag: r.MaxReplicationLag, MaxLockWaits: r.MaxLockWaits,
		Archive: r.Archive, OtherBroker: c.Broker == config.OtherBroker, Peers: peers,
	}
}

// deletingConfig is retentionConfig for a command that deletes. An age that the user has not given is zero, so that it yields to
// other cleaners.
func (a *app) deletingConfig(c config.Config) retention.Config {
	settings := retentionConfig(c)
	settings.YieldUnset = true
	for key, age := range map[string]*time.Duration{
		"retention.outbox": &settings.Outbox, "inbox.dedup_window": &settings.Inbox, "retention.inbox_duplicates": &settings.InboxDuplicates,
		"retention.parked": &settings.Parked, "retention.audit": &settings.Audit, "retention.replays": &settings.Replays,
		"retention.external_effects": &settings.ExternalEffects, "retention.findings": &settings.Findings,
	} {
		if !a.Given(key) {
			*age = 0
		}
	}
	return settings
}

// otherCleaners is the part of a report that says how other cleaners differ.
type otherCleaners struct {
	Left      []string `json:"left"`
	Overruled []string `json:"overruled"`
}

// tellOfOthers says how other cleaners differ. Rows that were left to them make the command end as partly done.
func (a *app) tellOfOthers(left, overruled []string, dryRun bool) (otherCleaners, error) {
	for _, sentence := range overruled {
		a.Say("warning: %s", sentence)
	}
	for _, sentence := range left {
		a.Say("%s", sentence)
	}
	others := otherCleaners{append([]string{}, left...), append([]string{}, overruled...)}
	if len(left) == 0 || dryRun {
		return others, nil
	}
	return others, fmt.Errorf("%w: some rows were not deleted, because another cleaner keeps or archives them", command.ErrPartly)
}

// cleaner is a retention.Cleaner that knows the brokers.
type cleaner struct {
	*retention.Cleaner

	client   *kgo.Client // nil = no broker is asked
	db       *sql.DB
	settings retention.Config
}

func (c *cleaner) close() {
	if c.client != nil {
		c.client.Close()
	}
}

func newCleaner(
	ctx context.Context, db *sql.DB, c config.Config, settings retention.Config, logger watermill.LoggerAdapter,
) (_ *cleaner, err error) {
	if c.Broker == config.PostgresBroker { // the cleaner asks only after a switch
		settings.Committed = func(context.Context, string, string) (map[int32]int64, error) {
			return nil, errors.New("PostgreSQL is not the broker any more: restart this command with --kafka-brokers")
		}
	}
	if settings.OtherBroker || c.Broker == config.PostgresBroker {
		return cleanerWithoutKafka(db, settings, logger)
	}
	// No reconciliation runs with a broken plan, and those that ran before have left their readers in the database.
	plan, err := readPlan(c.Reconcile.PlanFile)
	if err != nil && logger != nil {
		logger.Error("Retention waits only for the readers of earlier reconciliations", err, nil)
	}
	for _, reader := range plan.Readers {
		settings.Readers = append(settings.Readers, reader.Name)
	}
	brokers, err := command.CheckedConnection(ctx, c.Kafka)
	if err != nil {
		return nil, err
	}
	client, err := broker.NewClient(brokers)
	if err != nil {
		return nil, err
	}
	defer func() {
		if err != nil {
			client.Close()
		}
	}()
	// A consumer has the same name as its consumer group.
	settings.Committed = func(ctx context.Context, consumer, topic string) (map[int32]int64, error) {
		return topicinfo.NextOffsets(ctx, client, consumer, topic)
	}
	settings.UnreadSince = func(ctx context.Context, topic string, committed map[int32]int64) (time.Time, error) {
		return topicinfo.UnreadSince(ctx, client, topic, committed)
	}
	settings.Retained = func(ctx context.Context, topic string) (time.Duration, error) {
		kept, err := topicinfo.Retentions(ctx, ask.Kafka(client), topic)
		return kept[topic].Age, err
	}
	made, err := retention.NewCleaner(db, settings, logger)
	if err != nil {
		return nil, command.Usage(err)
	}
	return &cleaner{made, client, db, settings}, nil
}

func cleanerWithoutKafka(db *sql.DB, settings retention.Config, logger watermill.LoggerAdapter) (*cleaner, error) {
	made, err := retention.NewCleaner(db, settings, logger)
	if err != nil {
		return nil, command.Usage(err)
	}
	return &cleaner{Cleaner: made}, nil
}

// checkWindow compares the dedup window with the retention of each topic that consumers read. Every retention pass repeats this
// check.
func (c *cleaner) checkWindow(ctx context.Context) error {
	if c.client == nil {
		return nil
	}
	topics, err := readNames(ctx, c.db, c.settings.Schema, topicsReadSQL)
	if err != nil {
		return err
	}
	kept, err := topicinfo.Retentions(ctx, ask.Kafka(c.client), topics...)
	if err != nil {
		return err
	}
	for _, topic := range topics {
		if err := c.settings.Window().Check(kept[topic].Age); err != nil {
			return command.Usage(fmt.Errorf("topic %s: %w: see inbox.dedup_window, retention.replay_horizon and retention.accept_unlimited_topics", topic, err))
		}
	}
	return nil
}
