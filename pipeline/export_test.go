package pipeline

import (
	"errors"

	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/retention"
)

// Ignored returns what New logs about settings without effect.
func (c Config) Ignored() error { return errors.Join(c.ignoredOfKafka(), c.shared().Ignored()) }

// RetentionStats returns the counters of upkeep's cleaner.
func (p *Pipeline) RetentionStats() retention.Stats { return p.retentionStats() }

// ReconciliationStats returns the results of upkeep's reconciliations.
func (p *Pipeline) ReconciliationStats() ledger.ScheduleStats { return p.reconciliationStats() }
