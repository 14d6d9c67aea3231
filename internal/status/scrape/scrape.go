// Package scrape has what all Prometheus collectors of Millrace need to describe and send their values.
package scrape

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/internal/process/guard"
)

// Desc describes a metric, and puts Millrace's prefix before its name.
func Desc(name, help string, labels ...string) *prometheus.Desc {
	return prometheus.NewDesc("millrace_"+name, help, labels, nil)
}

// OtherBroker returns the metric by which the alerts tell a process with a Transport.
func OtherBroker() prometheus.Collector {
	return prometheus.NewGaugeFunc(prometheus.GaugeOpts{Name: "millrace_broker_other", Help: "1 in a pipeline with a Transport."}, func() float64 { return 1 })
}

// DescribeAll sends the descriptions.
func DescribeAll(out chan<- *prometheus.Desc, all ...*prometheus.Desc) {
	for _, d := range all {
		out <- d
	}
}

// Gauge adds one value to a scrape.
type Gauge func(d *prometheus.Desc, value float64, labels ...string)

// GaugesTo returns a function that sends gauges to out.
func GaugesTo(out chan<- prometheus.Metric) Gauge {
	return func(d *prometheus.Desc, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
}

// CountersTo returns a function that sends counters to out.
func CountersTo(out chan<- prometheus.Metric) func(d *prometheus.Desc, value float64, labels ...string) {
	return func(d *prometheus.Desc, value float64, labels ...string) {
		out <- prometheus.MustNewConstMetric(d, prometheus.CounterValue, value, labels...)
	}
}

// ReadStats calls a user's function. A registry collects on goroutines of its own, where a panic would end the process.
func ReadStats[T any](stats func() T) (read T, ok bool) {
	read, err := guard.Ask(nil, "the stats of a collector", func() (T, error) { return stats(), nil })
	return read, err == nil
}

// Truth is 1 for true, and 0 for false.
func Truth(is bool) float64 {
	if is {
		return 1
	}
	return 0
}
