package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/internal/status/scrape"
	"github.com/millrace-go/millrace/retention"
)

// RetentionCollector exports what a retention.Cleaner has deleted and what it keeps.
type RetentionCollector struct {
	stats func() retention.Stats

	deleted, kept, stopped, succeeded, rate, delay *prometheus.Desc
}

// NewRetentionCollector makes a collector of a cleaner's Stats.
func NewRetentionCollector(stats func() retention.Stats) *RetentionCollector {
	return &RetentionCollector{
		stats:     stats,
		deleted:   scrape.Desc("retention_deleted_total", "Rows this process deleted, by table.", "table"),
		kept:      scrape.Desc("retention_kept", "Rows this process looked at in its last pass and kept, by reason.", "reason"),
		stopped:   scrape.Desc("retention_stopped", "1 if the last pass of this process ended early, for others' sake."),
		succeeded: scrape.Desc("retention_last_success_timestamp_seconds", "When a pass of any process last came to its end; 0 = never."),
		rate:      scrape.Desc("upkeep_events_per_second", "Events of all processes over about six hours, by stage: writing, proving, deleting.", "stage"),
		delay:     scrape.Desc("upkeep_delay_seconds", "How long an event has waited for proving, and how far the oldest are past their age for deleting.", "stage"),
	}
}

// Describe implements prometheus.Collector.
func (c *RetentionCollector) Describe(out chan<- *prometheus.Desc) {
	scrape.DescribeAll(out, c.deleted, c.kept, c.stopped, c.succeeded, c.rate, c.delay)
}

// Collect implements prometheus.Collector.
func (c *RetentionCollector) Collect(out chan<- prometheus.Metric) {
	s, ok := scrape.ReadStats(c.stats)
	if !ok {
		return
	}
	gauge, counter := scrape.GaugesTo(out), scrape.CountersTo(out)
	for table, rows := range s.Deleted {
		counter(c.deleted, float64(rows), table)
	}
	for reason, rows := range s.Kept {
		gauge(c.kept, float64(rows), reason)
	}
	stopped, succeeded := scrape.Truth(s.Stopped != ""), 0.0
	if !s.LastSuccess.IsZero() {
		succeeded = float64(s.LastSuccess.UnixMilli()) / 1000
	}
	gauge(c.stopped, stopped)
	gauge(c.succeeded, succeeded)
	gauge(c.rate, s.Pace.Written, "writing")
	gauge(c.rate, s.Pace.Proven, "proving")
	gauge(c.rate, s.Pace.Deleted, "deleting")
	gauge(c.delay, s.Pace.Unproven.Seconds(), "proving")
	gauge(c.delay, s.Pace.Overdue.Seconds(), "deleting")
}
