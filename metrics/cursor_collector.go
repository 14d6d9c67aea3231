package metrics

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/internal/database/postgres"
	groups "github.com/millrace-go/millrace/internal/status/progress"
	"github.com/millrace-go/millrace/internal/status/scrape"
)

// CursorConfig configures a CursorCollector. The zero value is ready for use.
type CursorConfig struct {
	// Schema holds the tables. Default "millrace".
	Schema string

	// Timeout limits how long a scrape waits for the database. The default is 2 seconds.
	Timeout time.Duration
}

func (c *CursorConfig) setDefaults() {
	c.Schema = cmp.Or(c.Schema, postgres.DefaultSchema)
	c.Timeout = cmp.Or(c.Timeout, 2*time.Second)
}

// Validate returns an error that names every invalid field.
func (c CursorConfig) Validate() error {
	return InboxConfig{Schema: c.Schema, Timeout: c.Timeout}.Validate()
}

// CursorCollector takes the place of a KafkaCollector while PostgreSQL is the broker. It exports the lag of every consumer under
// the same names, even if no process runs that consumer.
// Register it in a process that survives your consumers.
type CursorCollector struct {
	db     *sql.DB
	config CursorConfig

	broker, wait *prometheus.Desc
	groups       groupGauges
}

// NewCursorCollector makes a collector. It does not ask the database before the first scrape.
func NewCursorCollector(db *sql.DB, config CursorConfig) (*CursorCollector, error) {
	config.setDefaults()
	if err := config.Validate(); err != nil {
		return nil, fmt.Errorf("metrics: invalid CursorConfig: %w", err)
	}
	if db == nil {
		return nil, errors.New("metrics: db is nil")
	}
	return &CursorCollector{db, config, scrape.Desc("broker_postgres", "1 in a process whose broker is PostgreSQL."), longestWait("log"), newGroupGauges()}, nil
}

// Describe implements prometheus.Collector.
func (c *CursorCollector) Describe(out chan<- *prometheus.Desc) {
	out <- c.broker
	out <- c.wait
	c.groups.describe(out)
}

// Collect asks the database, and sends the results as metrics.
func (c *CursorCollector) Collect(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), c.config.Timeout)
	defer cancel()
	gauge := scrape.GaugesTo(out)
	gauge(c.broker, 1)
	consumers, err := groups.Cursors(ctx, c.db, c.config.Schema)
	c.groups.collect(gauge, consumers, err == nil)
	for _, consumer := range consumers {
		gauge(c.wait, consumer.Oldest.Seconds(), consumer.Name, consumer.Topic)
	}
}
