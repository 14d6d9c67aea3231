package cli

import (
	"database/sql"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/metrics"
)

// newRoleMetrics names the roles of this process, so that an alert can miss them.
func newRoleMetrics(roles []string) prometheus.Collector {
	running := prometheus.NewGaugeVec(prometheus.GaugeOpts{Name: "millrace_role_running", Help: "1 for each role of this process."}, []string{"role"})
	for _, role := range roles {
		running.WithLabelValues(role).Set(1)
	}
	return running
}

// newKafkaMetrics watches Kafka and the consumers, which run in other processes.
func newKafkaMetrics(db *sql.DB, c config.Config) (*metrics.KafkaCollector, error) {
	brokers, err := command.Connection(c.Kafka)
	if err != nil {
		return nil, err
	}
	return metrics.NewKafkaCollector(db, metrics.KafkaConfig{Connection: brokers, Schema: c.Schema, Timeout: probeTimeout})
}
