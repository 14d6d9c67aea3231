package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/internal/process/guard"
)

func describe(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("millrace_"+name, help, labels, nil)
}

func describeAll(out chan<- *prometheus.Desc, all ...*prometheus.Desc) {
	for _, d := range all {
		out <- d
	}
}

// longestWait describes the one metric that several collectors share. Each exports the place at which it can see events wait.
func longestWait(place string) *prometheus.Desc {
	return prometheus.NewDesc("millrace_consumer_longest_wait_seconds", "Age of the consumer's oldest unfinished event in this place.",
		[]string{"consumer", "topic"}, prometheus.Labels{"place": place})
}

// gauge adds one value to a scrape.
type gauge func(d *prometheus.Desc, value float64, labels ...string)

func gaugesTo(out chan<- prometheus.Metric) gauge {
	return func(d *prometheus.Desc, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
}

func countersTo(out chan<- prometheus.Metric) func(d *prometheus.Desc, value float64, labels ...string) {
	return func(d *prometheus.Desc, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, value, labels...)
	}
}

// readStats calls a user's function. A registry collects on goroutines of its own, where a panic would end the process.
func readStats[T any](stats func() T) (read T, ok bool) {
	read, err := guard.Ask(nil, "the stats of a collector", func() (T, error) { return stats(), nil })
	return read, err == nil
}

func truth(is bool) float64 {
	if is {
		return 1
	}
	return 0
}
