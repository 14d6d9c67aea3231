package metrics

import (
	"slices"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/internal/consumer/activity"
)

// monitorSlot holds the monitors of the routers that a collector observes.
type monitorSlot = activity.Slot

// activityMetrics show what the consumers of a process are doing at the moment of a scrape.
type activityMetrics struct{ usedUp, overdue *prometheus.Desc }

func newActivityMetrics() activityMetrics {
	return activityMetrics{
		usedUp:  describe("pool_used_up", "1 while all connections of the pool are in use, and callers wait long for one."),
		overdue: describe("consumer_overdue_handlers", "Handlers and calls that still run after their time limit.", "consumer"),
	}
}

func (a activityMetrics) describe(out chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{a.usedUp, a.overdue} {
		out <- d
	}
}

// collect sums over the monitors, because the routers of several tenants can have consumers with the same names.
func (a activityMetrics) collect(monitors []*activity.Monitor, gauge gauge) {
	if len(monitors) == 0 {
		return
	}
	gauge(a.usedUp, truth(slices.ContainsFunc(monitors, (*activity.Monitor).PoolUsedUp)))
	sums := map[string]activity.Stats{}
	for _, m := range monitors {
		for name, consumer := range m.Consumers() {
			sum, stats := sums[name], consumer.Stats()
			sum.Overdue += stats.Overdue
			sums[name] = sum
		}
	}
	for name, sum := range sums {
		gauge(a.overdue, float64(sum.Overdue), name)
	}
}
