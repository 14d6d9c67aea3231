package metrics

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/database/postgres"
	groups "github.com/millrace-go/millrace/internal/status/progress"
	"github.com/millrace-go/millrace/internal/status/scrape"
	"github.com/millrace-go/millrace/internal/transport/ask"
	"github.com/millrace-go/millrace/kafka"
)

// KafkaConfig configures a KafkaCollector. Only Connection is required.
type KafkaConfig struct {
	// Connection leads to the brokers. Its login must be allowed to describe the consumers' groups and topics.
	Connection kafka.Connection

	// Schema holds the inbox tables. Default "millrace".
	Schema string

	// Timeout limits how long a scrape waits for the brokers and the database. The default is 2 seconds.
	Timeout time.Duration
}

func (c *KafkaConfig) setDefaults() {
	c.Schema = cmp.Or(c.Schema, postgres.DefaultSchema)
	c.Timeout = cmp.Or(c.Timeout, 2*time.Second)
}

// Validate returns an error that names every invalid field.
func (c KafkaConfig) Validate() error {
	return errors.Join(c.Connection.Validate(), InboxConfig{Schema: c.Schema, Timeout: c.Timeout}.Validate())
}

// KafkaCollector exports whether Kafka answers, and the lag and members of every consumer that the database knows. It needs no
// running consumer, so register it in a process that survives your consumers. All processes on one database report the same
// values, so aggregate them with max.
//
// A consumer is watched once the group of its name has a committed offset. If that group has no member either,
// millrace_group_missing names the consumer. Forget a consumer that is gone for good, as retention also requires.
type KafkaCollector struct {
	db     *sql.DB
	config KafkaConfig
	client *kgo.Client // its own, because a relay's client is busy during trouble

	up     *prometheus.Desc
	groups groupGauges
}

// NewKafkaCollector makes a collector. Neither service is asked before the first scrape. The caller closes the collector.
func NewKafkaCollector(db *sql.DB, config KafkaConfig) (*KafkaCollector, error) {
	config.setDefaults()
	if err := config.Validate(); err != nil {
		return nil, fmt.Errorf("metrics: invalid KafkaConfig: %w", err)
	}
	if db == nil {
		return nil, errors.New("metrics: db is nil")
	}
	client, err := kgo.NewClient(config.Connection.Options(nil)...)
	if err != nil {
		return nil, fmt.Errorf("metrics: Kafka client: %w", err)
	}
	return &KafkaCollector{db, config, client, scrape.Desc("kafka_up", "1 if Kafka answered this scrape."), newGroupGauges()}, nil
}

// Close closes the collector's connections to Kafka. You can call it more than once.
func (c *KafkaCollector) Close() error {
	c.client.Close()
	return nil
}

// Describe implements prometheus.Collector.
func (c *KafkaCollector) Describe(out chan<- *prometheus.Desc) {
	out <- c.up
	c.groups.describe(out)
}

// Collect asks the brokers and the database, and sends the results as metrics.
func (c *KafkaCollector) Collect(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), c.config.Timeout)
	defer cancel()
	gauge := scrape.GaugesTo(out)
	up := ask.Ping(ctx, c.client) == nil
	gauge(c.up, scrape.Truth(up))
	if !up {
		c.groups.collect(gauge, nil, false)
		return
	}
	consumers, err := groups.Consumers(ctx, c.db, c.config.Schema, c.client)
	c.groups.collect(gauge, consumers, err == nil)
}
