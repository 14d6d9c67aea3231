package pipeline

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/process/loop"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/retention"
	"github.com/millrace-go/millrace/router"
)

// The explicit values of UpkeepConfig.Mode.
const (
	UpkeepOn  = router.UpkeepOn
	UpkeepOff = router.UpkeepOff
)

// UpkeepConfig configures two background jobs that keep the tables from growing without end. Reconciliation compares outbox, broker and
// inbox to find missing events. Retention then deletes old rows. Each job uses one connection of the pool. You can turn upkeep on in
// any number of processes, because only one process at a time runs each job.
//
// The database role needs the privileges of reconcile and retention. If it lacks them, upkeep deletes nothing, and logs why. It also
// deletes nothing if another process that runs retention may be set to keep more rows: see retention.Config.Yield.
type UpkeepConfig struct {
	// Mode turns upkeep on or off. The zero value leaves the choice to the constructor: with New, upkeep is off.
	Mode router.UpkeepMode

	// Retention says how long rows are kept, 14 days by default. The pipeline sets its fields Schema and Yield. By default, its
	// functions Committed, UnreadSince and Retained ask Kafka, so that an inbox row stays as long as Kafka could deliver its record
	// again. With Postgres as the broker, the consumers' stored read positions decide instead.
	//
	// A Transport cannot be asked. Set TopicRetention to the time for which your broker keeps messages, so that Inbox is checked
	// against it. However long a consumer is stopped, the rows of its last hour of work stay, because their messages may come again.
	Retention retention.Config

	// Ledger says what a reconciliation compares. The pipeline sets its Schema. Its Connection defaults to the pipeline's.
	// Set its Peers or Readers if other services read your topics. Retention then waits for their consumers.
	// With a Transport, the pipeline sets OtherBroker, and refuses Peers and Readers.
	Ledger ledger.Config

	// Interval is the time between two reconciliations. An event is deleted only after one has seen it. Default 1 hour.
	Interval time.Duration
}

// upkeep is the background work of UpkeepConfig. The zero value does nothing.
type upkeep struct {
	loop.Group

	schedule *ledger.Schedule
	cleaner  *retention.Cleaner
}

func (p *Pipeline) composeUpkeep() error {
	if p.config.Upkeep.Mode != UpkeepOn {
		return nil
	}
	reconciliation, config := p.config.Upkeep.Ledger, p.config.cleaner()
	reconciliation.Schema = p.config.Schema
	p.broker.upkeep(&reconciliation, &config)
	l, err := ledger.New(p.db, reconciliation, p.logger)
	if err != nil {
		return err
	}
	cleaner, err := retention.NewCleaner(p.db, config, p.logger)
	if err != nil {
		return err
	}
	schedule := ledger.NewSchedule(l, p.config.Upkeep.Interval, p.logger)
	p.upkeep = upkeep{loop.Group{schedule, cleaner}, schedule, cleaner}
	return nil
}

func (c Config) cleaner() retention.Config {
	config := c.Upkeep.Retention
	config.Schema, config.Yield = c.Schema, true
	config.RelayLease = cmp.Or(config.RelayLease, c.Forwarder.Outbox.Lease)
	config.Peers, config.Readers = slices.Clone(config.Peers), slices.Clone(config.Readers)
	for _, peer := range c.Upkeep.Ledger.Peers {
		config.Peers = append(config.Peers, peer.Name)
	}
	for _, reader := range c.Upkeep.Ledger.Readers {
		config.Readers = append(config.Readers, reader.Name)
	}
	return config
}

// validateUpkeep checks the fields that the router does not have.
func (c Config) validateUpkeep() error {
	if c.Upkeep.Mode != UpkeepOn {
		return nil
	}
	var errs []error
	if schema := c.Upkeep.Ledger.Schema; schema != "" && schema != c.Schema {
		errs = append(errs, fmt.Errorf("Upkeep.Ledger.Schema: %q differs from Schema: leave it empty", schema))
	}
	if err := c.Upkeep.Ledger.Validate(); err != nil {
		errs = append(errs, fmt.Errorf("Upkeep.Ledger: %w", err))
	}
	if c.Upkeep.Interval < 0 {
		errs = append(errs, fmt.Errorf("Upkeep.Interval: %s is negative", c.Upkeep.Interval))
	}
	return errors.Join(errs...)
}

// retentionStats returns the counters of upkeep's cleaner. Without upkeep they are all zero.
func (p *Pipeline) retentionStats() retention.Stats {
	if p.upkeep.cleaner == nil {
		return retention.Stats{}
	}
	return p.upkeep.cleaner.Stats()
}

// reconciliationStats returns the results of upkeep's reconciliations. Without upkeep they are all zero.
func (p *Pipeline) reconciliationStats() ledger.ScheduleStats {
	if p.upkeep.schedule == nil {
		return ledger.ScheduleStats{}
	}
	return p.upkeep.schedule.Stats()
}
