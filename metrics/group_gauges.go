package metrics

import (
	"github.com/prometheus/client_golang/prometheus"

	groups "github.com/millrace-go/millrace/internal/status/progress"
	"github.com/millrace-go/millrace/internal/status/scrape"
)

// groupGauges show consumers from outside their processes. They are the same on each broker, so one set of alerts serves.
type groupGauges struct {
	measured, lag, members, committed, paused, missing *prometheus.Desc
}

func newGroupGauges() groupGauges {
	group := func(name, text string) *prometheus.Desc { return scrape.Desc("group_"+name, text, "consumer", "topic") }
	return groupGauges{
		measured:  scrape.Desc("group_measured", "1 if this scrape could read the progress of all consumers."),
		lag:       group("lag", "Records that the consumer has not committed."),
		members:   group("members", "Members of the consumer that read the topic."),
		committed: group("committed_offsets", "How far the consumer has committed; it changes while the consumer advances."),
		paused:    group("paused", "1 if an operator has paused the consumer."),
		missing:   group("missing", "1 if no group of the consumer's name reads the topic or has commits on it, so its lag is unknown."),
	}
}

func (g groupGauges) describe(out chan<- *prometheus.Desc) {
	scrape.DescribeAll(out, g.measured, g.lag, g.members, g.committed, g.paused, g.missing)
}

func (g groupGauges) collect(gauge scrape.Gauge, consumers []groups.Consumer, complete bool) {
	gauge(g.measured, scrape.Truth(complete))
	for _, consumer := range consumers {
		gauge(g.missing, scrape.Truth(consumer.GroupMissing), consumer.Name, consumer.Topic)
		if consumer.GroupMissing {
			continue
		}
		var committed int64
		for _, p := range consumer.Partitions {
			committed += max(0, p.Committed)
		}
		gauge(g.lag, float64(consumer.Lag()), consumer.Name, consumer.Topic)
		gauge(g.members, float64(consumer.Members), consumer.Name, consumer.Topic)
		gauge(g.committed, float64(committed), consumer.Name, consumer.Topic)
		gauge(g.paused, scrape.Truth(consumer.Paused), consumer.Name, consumer.Topic)
	}
}
