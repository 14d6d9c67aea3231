package cli

import (
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/metrics"
)

// roleCarrier is roleRelay, except that it also starts while Debezium is the carrier.
const roleCarrier = "carrier"

// checkRoles refuses unknown, missing and repeated roles.
func checkRoles(roles []string) error {
	known := []string{roleRelay, roleReplay, roleReconcile, roleRetention, roleConsole, roleCarrier}
	for n, role := range roles {
		if !slices.Contains(known, role) || slices.Contains(roles[:n], role) {
			return command.Usage(fmt.Errorf("--roles %v: the roles are %s, each once", roles, strings.Join(known, ", ")))
		}
	}
	if len(roles) == 0 {
		return command.Usage(fmt.Errorf("--roles is empty: the roles are %s", strings.Join(known, ", ")))
	}
	return nil
}

// followCarrier replaces roleCarrier by roleRelay, and reports whether it was there.
func followCarrier(roles []string) (_ []string, standBy bool, _ error) {
	n := slices.Index(roles, roleCarrier)
	if n < 0 {
		return roles, false, nil
	}
	if slices.Contains(roles, roleRelay) {
		return nil, false, command.Usage(errors.New("--roles has relay and carrier: the role carrier includes the relay"))
	}
	return slices.Replace(slices.Clone(roles), n, n+1, roleRelay), true, nil
}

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
