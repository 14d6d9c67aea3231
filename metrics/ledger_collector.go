package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/ledger"
)

// LedgerCollector exports the results of a ledger.Schedule and the level of a ledger.Watch.
type LedgerCollector struct {
	schedule func() ledger.ScheduleStats
	watch    func() ledger.WatchStats

	balanced, watermark, seconds, operations, anomalies, runs, failures, repaired, repairSeconds *prometheus.Desc
	ratio, target, late, level                                                                   *prometheus.Desc
}

// NewLedgerCollector makes a collector of a schedule's and a watch's Stats. With a nil watch, it exports no level.
func NewLedgerCollector(schedule func() ledger.ScheduleStats, watch func() ledger.WatchStats) *LedgerCollector {
	return &LedgerCollector{
		schedule:      schedule,
		watch:         watch,
		balanced:      describe("ledger_balanced", "1 if the newest reconciliation balanced."),
		watermark:     describe("ledger_watermark_timestamp_seconds", "The time of the snapshot that the newest finished reconciliation checked; 0 = none."),
		seconds:       describe("ledger_run_seconds", "How long that reconciliation took."),
		operations:    describe("ledger_operations", "Operations in the newest finished reconciliation, by category.", "category"),
		anomalies:     describe("ledger_anomalies", "Open findings of that reconciliation (of the first 1000), by kind.", "kind"),
		runs:          describe("ledger_runs_total", "Reconciliations that came to their end in this process."),
		failures:      describe("ledger_failures_total", "Reconciliations that did not."),
		repaired:      describe("ledger_repaired_total", "Open findings that a reconciliation of this process has seen put right."),
		repairSeconds: describe("ledger_repair_seconds_total", "For how long those had been known, in all."),
		ratio:         describe("objective_ratio", "Share of the events of the objective's window that were published in time, by the newest finished reconciliation."),
		target:        describe("objective_target", "The share that is promised."),
		late:          describe("objective_late", "Events of that window that were published too late."),
		level:         describe("objective_level", "How long the oldest event waits: 0 in time, 1 longer than objective.alert_after, 2 than objective.overdue_after."),
	}
}

// Describe implements prometheus.Collector.
func (c *LedgerCollector) Describe(out chan<- *prometheus.Desc) {
	describeAll(out,
		c.balanced, c.watermark, c.seconds, c.operations, c.anomalies, c.runs, c.failures, c.repaired, c.repairSeconds,
		c.ratio, c.target, c.late, c.level,
	)
}

// Collect implements prometheus.Collector. Before the first reconciliation it sends only the counters, the level and a watermark of
// 0.
func (c *LedgerCollector) Collect(out chan<- prometheus.Metric) {
	s, ok := readStats(c.schedule)
	if !ok {
		return
	}
	gauge, counter := gaugesTo(out), countersTo(out)
	counter(c.runs, float64(s.Runs))
	counter(c.failures, float64(s.Failures))
	counter(c.repaired, float64(s.Repaired))
	counter(c.repairSeconds, s.RepairSeconds)
	if c.watch != nil {
		if watch, ok := readStats(c.watch); ok {
			gauge(c.level, map[ledger.Level]float64{ledger.OnTime: 0, ledger.Late: 1, ledger.Overdue: 2}[watch.Level])
		}
	}
	if s.Last.RunID == "" {
		gauge(c.watermark, 0)
		return
	}
	gauge(c.balanced, truth(s.Last.Balanced))
	gauge(c.watermark, float64(s.Last.Watermark.Time.UnixMilli())/1000)
	gauge(c.seconds, s.Last.Seconds)
	for category, n := range s.Last.Categories {
		gauge(c.operations, float64(n), string(category))
	}
	kinds := map[string]int{}
	for _, f := range s.Last.Anomalies {
		if f.State == ledger.FindingOpen {
			kinds[f.Kind]++
		}
	}
	for kind, n := range kinds {
		gauge(c.anomalies, float64(n), kind)
	}
	gauge(c.ratio, s.Last.Objective.Ratio)
	gauge(c.target, s.Last.Objective.Target)
	gauge(c.late, float64(s.Last.Objective.Late))
}
