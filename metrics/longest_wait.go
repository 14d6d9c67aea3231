package metrics

import (
	"github.com/prometheus/client_golang/prometheus"
)

// longestWait describes the one metric that several collectors share. Each exports the place at which it can see events wait.
func longestWait(place string) *prometheus.Desc {
	return prometheus.NewDesc("millrace_consumer_longest_wait_seconds", "Age of the consumer's oldest unfinished event in this place.",
		[]string{"consumer", "topic"}, prometheus.Labels{"place": place})
}
