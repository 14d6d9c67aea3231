package metrics

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/internal/consumer/activity"
	"github.com/millrace-go/millrace/internal/status/scrape"
)

// monitorSlot holds the monitors of the routers that a collector observes.
type monitorSlot = activity.Slot //nolint:unused // package activity calls its unexported method

// activityMetrics show what the consumers of a process are doing at the moment of a scrape.
type activityMetrics struct{ usedUp, overdue, waiting, breaker, unrecorded *prometheus.Desc }

func newActivityMetrics() activityMetrics {
	return activityMetrics{
		usedUp:     scrape.Desc("pool_used_up", "1 while all connections of the pool are in use, and callers wait long for one."),
		overdue:    scrape.Desc("consumer_overdue_handlers", "Handlers and calls that still run after their time limit.", "consumer"),
		waiting:    scrape.Desc("consumer_gate_waiting", "Deliveries that wait for the rate limit, a circuit breaker, or another call of their event.", "consumer"),
		breaker:    scrape.Desc("consumer_breaker_open", "1 while failed first tries keep a circuit breaker of the consumer open in this process.", "consumer"),
		unrecorded: scrape.Desc("consumer_unrecorded_acks_total", "Events of a Subscriber that were acknowledged, although neither Dedup nor DeadLetter stored them.", "consumer"),
	}
}

func (a activityMetrics) describe(out chan<- *prometheus.Desc) {
	scrape.DescribeAll(out, a.usedUp, a.overdue, a.waiting, a.breaker, a.unrecorded)
}

// collect sums over the monitors, because the routers of several tenants can have consumers with the same names.
func (a activityMetrics) collect(monitors []*activity.Monitor, out chan<- prometheus.Metric) {
	if len(monitors) == 0 {
		return
	}
	gauge, unrecorded := scrape.GaugesTo(out), map[string]int{}
	gauge(a.usedUp, scrape.Truth(slices.ContainsFunc(monitors, (*activity.Monitor).PoolUsedUp)))
	overdue, waiting, open := map[string]int{}, map[string]int{}, map[string]bool{}
	for _, m := range monitors {
		for name, consumer := range m.Consumers() {
			stats := consumer.Stats()
			overdue[name] += stats.Overdue
			waiting[name] += stats.Waiting
			unrecorded[name] += consumer.Unrecorded()
			open[name] = open[name] || consumer.BreakerOpen()
		}
	}
	for name := range open {
		gauge(a.overdue, float64(overdue[name]), name)
		gauge(a.waiting, float64(waiting[name]), name)
		gauge(a.breaker, scrape.Truth(open[name]), name)
		out <- prometheus.MustNewConstMetric(a.unrecorded, prometheus.CounterValue, float64(unrecorded[name]), name)
	}
}
