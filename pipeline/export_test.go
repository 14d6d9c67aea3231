package pipeline

import (
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/retention"
)

// RetentionStats returns the counters of upkeep's cleaner.
func (p *Pipeline) RetentionStats() retention.Stats { return p.retentionStats() }

// ReconciliationStats returns the results of upkeep's reconciliations.
func (p *Pipeline) ReconciliationStats() ledger.ScheduleStats { return p.reconciliationStats() }
