// Package ledgermetrics has the metrics of reconciliation, which a pipeline's upkeep and "millrace run" serve.
package ledgermetrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/internal/status/scrape"
	"github.com/millrace-go/millrace/ledger"
)

// Collector exports the results of a ledger.Schedule and the level of a ledger.Watch.
type Collector struct {
	schedule func() ledger.ScheduleStats
	watch    func() ledger.Level

	balanced, watermark, seconds, operations, anomalies, runs, failures, repaired, repairSeconds *prometheus.Desc
	ratio, target, late, level                                                                   *prometheus.Desc
}

// NewCollector makes a collector of a schedule's Stats and a watch's level. With a nil watch, it exports no level.
func NewCollector(schedule func() ledger.ScheduleStats, watch func() ledger.Level) *Collector {
	return &Collector{
		schedule:      schedule,
		watch:         watch,
		balanced:      scrape.Desc("ledger_balanced", "1 if the newest reconciliation balanced."),
		watermark:     scrape.Desc("ledger_watermark_timestamp_seconds", "The time of the snapshot that the newest finished reconciliation checked; 0 = none."),
		seconds:       scrape.Desc("ledger_run_seconds", "How long that reconciliation took."),
		operations:    scrape.Desc("ledger_operations", "Operations in the newest finished reconciliation, by category.", "category"),
		anomalies:     scrape.Desc("ledger_anomalies", "Open findings of that reconciliation (of the first 1000), by kind.", "kind"),
		runs:          scrape.Desc("ledger_runs_total", "Reconciliations that came to their end in this process."),
		failures:      scrape.Desc("ledger_failures_total", "Reconciliations that did not."),
		repaired:      scrape.Desc("ledger_repaired_total", "Open findings that a reconciliation of this process has seen put right."),
		repairSeconds: scrape.Desc("ledger_repair_seconds_total", "For how long those had been known, in all."),
		ratio:         scrape.Desc("objective_ratio", "Share of the events of the objective's window that were published in time, by the newest finished reconciliation."),
		target:        scrape.Desc("objective_target", "The share that is promised."),
		late:          scrape.Desc("objective_late", "Events of that window that were published too late."),
		level:         scrape.Desc("objective_level", "How long the oldest event waits: 0 in time, 1 longer than objective.alert_after, 2 than objective.overdue_after."),
	}
}

// Describe implements prometheus.Collector.
func (c *Collector) Describe(out chan<- *prometheus.Desc) {
	scrape.DescribeAll(out,
		c.balanced, c.watermark, c.seconds, c.operations, c.anomalies, c.runs, c.failures, c.repaired, c.repairSeconds,
		c.ratio, c.target, c.late, c.level,
	)
}

// Collect implements prometheus.Collector. Before the first reconciliation it sends only the counters, the level and a watermark of
// 0.
func (c *Collector) Collect(out chan<- prometheus.Metric) {
	s, ok := scrape.ReadStats(c.schedule)
	if !ok {
		return
	}
	gauge, counter := scrape.GaugesTo(out), scrape.CountersTo(out)
	counter(c.runs, float64(s.Runs))
	counter(c.failures, float64(s.Failures))
	counter(c.repaired, float64(s.Repaired))
	counter(c.repairSeconds, s.RepairSeconds)
	if c.watch != nil {
		if level, ok := scrape.ReadStats(c.watch); ok {
			gauge(c.level, map[ledger.Level]float64{ledger.OnTime: 0, ledger.Late: 1, ledger.Overdue: 2}[level])
		}
	}
	if s.Last.RunID == "" {
		gauge(c.watermark, 0)
		return
	}
	gauge(c.balanced, scrape.Truth(s.Last.Balanced))
	gauge(c.watermark, float64(s.Last.Watermark.Time.UnixMilli())/1000)
	gauge(c.seconds, s.Last.Seconds)
	for category, n := range s.Last.Categories {
		gauge(c.operations, float64(n), string(category))
	}
	kinds := map[string]int{}
	for _, f := range s.Last.Anomalies {
		if f.State == reconciliation.FindingOpen {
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
