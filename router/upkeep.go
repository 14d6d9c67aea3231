package router

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/internal/process/loop"
	"github.com/millrace-go/millrace/retention"
)

// UpkeepMode says whether a service deletes its old rows itself. The zero value leaves the choice to the constructor: with New,
// upkeep is off.
type UpkeepMode string

// The explicit values of UpkeepMode.
const (
	UpkeepOn  UpkeepMode = "on"
	UpkeepOff UpkeepMode = "off"
)

// UpkeepConfig makes a Router run retention in its own process, so that the tables do not grow without end. Any number of processes
// may do so: a lease lets one work at a time. It uses one connection of the pool.
//
// Upkeep deletes nothing, and logs why, if the role lacks the privileges of retention or another cleaner may keep more. See
// retention.Config.Yield.
type UpkeepConfig struct {
	// Mode turns upkeep on or off.
	Mode UpkeepMode

	// Retention has the ages, 14 days by default. The router sets its Schema, Yield and OtherBroker. It cannot ask the broker
	// how long it keeps messages: set TopicRetention to have Inbox checked against that.
	Retention retention.Config

	// Reconciliation is optional. Give it a ledger.Schedule whose ledger has Config.OtherBroker. The router runs and closes it, and
	// deletes an event only after a run has seen it. The role then also needs the privileges of reconcile. By default, the broker's
	// acknowledgement replaces a reconciliation.
	Reconciliation Schedule
}

// Schedule is a *ledger.Schedule. It is an interface because package ledger would build a Kafka client into every router.
type Schedule interface {
	Run(ctx context.Context)
	Close() error
}

// cleaner returns the settings of the router's cleaner.
func (c Config) cleaner() retention.Config {
	config := c.Upkeep.Retention
	config.Schema, config.Yield, config.OtherBroker = c.Schema, true, c.Upkeep.Reconciliation == nil
	config.RelayLease = cmp.Or(config.RelayLease, c.Forwarder.Outbox.Lease)
	return config
}

func (c Config) validateUpkeep() error {
	var errs []error
	switch c.Upkeep.Mode {
	case "", UpkeepOff:
		if c.Upkeep.Reconciliation != nil {
			return errors.New("Upkeep.Reconciliation is set, but upkeep is off: set Upkeep.Mode to UpkeepOn")
		}
		return nil
	case UpkeepOn:
	default:
		errs = append(errs, fmt.Errorf("Upkeep.Mode: %q is unknown: use UpkeepOn or UpkeepOff", c.Upkeep.Mode))
	}
	if schema := c.Upkeep.Retention.Schema; schema != "" && schema != c.Schema {
		errs = append(errs, fmt.Errorf("Upkeep.Retention.Schema: %q differs from Schema: leave it empty", schema))
	}
	if err := c.cleaner().Validate(); err != nil {
		errs = append(errs, fmt.Errorf("Upkeep.Retention: %w", err))
	}
	return errors.Join(errs...)
}

func (r *Router) composeUpkeep() (err error) {
	if r.config.Upkeep.Mode != UpkeepOn {
		return nil
	}
	if r.cleaner, err = retention.NewCleaner(r.db, r.config.cleaner(), r.logger); err != nil {
		return err
	}
	r.upkeep = loop.Group{r.cleaner}
	if schedule := r.config.Upkeep.Reconciliation; schedule != nil {
		r.upkeep = append(r.upkeep, schedule)
	}
	return nil
}

// RetentionStats returns the counters of upkeep, for metrics.NewRetentionCollector. Without upkeep they are all zero.
func (r *Router) RetentionStats() retention.Stats {
	if r.cleaner == nil {
		return retention.Stats{}
	}
	return r.cleaner.Stats()
}
