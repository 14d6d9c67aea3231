package metrics

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
	groups "github.com/millrace-go/millrace/internal/status/progress"
	"github.com/millrace-go/millrace/internal/status/scrape"
	"github.com/millrace-go/millrace/internal/status/unfinished"
)

// InboxConfig configures an InboxCollector. The zero value is ready for use.
type InboxConfig struct {
	// Schema holds the inbox tables. Default "millrace".
	Schema string

	// Timeout limits the queries of one scrape. Metrics that are not ready by then are omitted. The default is 2 seconds.
	Timeout time.Duration

	// MaxConsumers limits the consumers exported, in the order of their names. The default is 100.
	MaxConsumers int
}

func (c *InboxConfig) setDefaults() {
	c.Schema = cmp.Or(c.Schema, postgres.DefaultSchema)
	c.Timeout = cmp.Or(c.Timeout, 2*time.Second)
	c.MaxConsumers = cmp.Or(c.MaxConsumers, 100)
}

// Validate returns an error that names every invalid field.
func (c InboxConfig) Validate() error {
	c.setDefaults()
	errs := []error{inbox.Config{Schema: c.Schema}.Validate()}
	if c.Timeout < 0 {
		errs = append(errs, fmt.Errorf("Timeout %s is negative", c.Timeout))
	}
	if c.MaxConsumers < 0 {
		errs = append(errs, fmt.Errorf("MaxConsumers %d is negative", c.MaxConsumers))
	}
	return errors.Join(errs...)
}

var (
	//go:embed sql/aside.sql
	asideSQL string
	//go:embed sql/replays.sql
	replaysSQL string
	//go:embed sql/pauses.sql
	pausesSQL string
)

// A consumer may skip most events of its topic on purpose, and other programs name the types. These limits keep a scrape cheap.
const (
	maxSkips      = 10_000
	maxSkipSeries = 100
)

// These labels are in the order of the columns of aside.sql and replays.sql.
var (
	asideStates   = []string{"parked", "blocked", "dead"}
	replayStates  = []string{"running", "stopped"}
	replayResults = []string{"waiting", "released", "done", "failed", "skipped"}
)

// InboxCollector exports parked, blocked, dead and skipped events, external calls with an unknown outcome, pauses and the progress of
// replays. Each scrape queries the database and omits the metrics of failed queries. All processes on one database report the same
// values, so aggregate them with max.
type InboxCollector struct {
	db                     *sql.DB
	config                 InboxConfig
	aside, replays, pauses string // statements

	measured, events, oldest, jobs, replayed, paused, skipped, calls, wait *prometheus.Desc
}

// NewInboxCollector makes a collector. The database is not asked before the first scrape.
func NewInboxCollector(db *sql.DB, config InboxConfig) (*InboxCollector, error) {
	config.setDefaults()
	if err := config.Validate(); err != nil {
		return nil, fmt.Errorf("metrics: invalid InboxConfig: %w", err)
	}
	if db == nil {
		return nil, errors.New("metrics: db is nil")
	}
	statement := func(raw string) string { return postgres.Statement(raw, config.Schema) }
	return &InboxCollector{
		db: db, config: config, aside: statement(asideSQL), replays: statement(replaysSQL), pauses: statement(pausesSQL),
		paused: scrape.Desc("inbox_paused_seconds", "For how long an operator has paused the consumer.", "consumer"),
		skipped: scrape.Desc("inbox_skipped_events", "Events that had no route and were skipped, among 10000 of each type, and whether the type has a route now.",
			"consumer", "topic", "event_type", "routed"),
		measured: scrape.Desc("inbox_measured", "1 if this scrape could count the parked, blocked and dead events, and the unknown calls."),
		events:   scrape.Desc("inbox_events", "Events that are parked, blocked or dead, by consumer and state, among 100000 of each state.", "consumer", "state"),
		oldest:   scrape.Desc("inbox_oldest_seconds", "How long the oldest event has been parked, blocked or dead, by consumer and state; 0 without any.", "consumer", "state"),
		calls:    scrape.Desc("inbox_unknown_calls", "External calls without an outcome whose event is no longer attempted, among 100000.", "consumer"),
		wait:     longestWait("inbox"),
		jobs:     scrape.Desc("replay_jobs", "Replays that are not done, by state.", "state"),
		replayed: scrape.Desc("replay_events", "Events of the replays that are not done, by result, among 100000.", "result"),
	}, nil
}

// Describe implements prometheus.Collector.
func (c *InboxCollector) Describe(out chan<- *prometheus.Desc) {
	scrape.DescribeAll(out, c.measured, c.events, c.oldest, c.jobs, c.replayed, c.paused, c.skipped, c.calls, c.wait)
}

// Collect queries the database and sends the results as metrics.
func (c *InboxCollector) Collect(out chan<- prometheus.Metric) {
	ctx, cancel := context.WithTimeout(context.Background(), c.config.Timeout)
	defer cancel()
	gauge := scrape.GaugesTo(out)
	c.collectPauses(ctx, gauge)
	gauge(c.measured, scrape.Truth(errors.Join(c.collectAside(ctx, gauge), c.collectCalls(ctx, gauge), c.collectWaits(ctx, gauge)) == nil))
	c.collectReplays(ctx, gauge)
	c.collectSkips(ctx, gauge)
}

// collectWaits exports the consumers with the longest waits, if there are more than MaxConsumers.
func (c *InboxCollector) collectWaits(ctx context.Context, gauge scrape.Gauge) error {
	waits, err := groups.Waits(ctx, c.db, c.config.Schema)
	if err != nil {
		return err
	}
	shown := map[string]bool{}
	for _, w := range waits {
		if shown[w.Consumer] || len(shown) < c.config.MaxConsumers {
			shown[w.Consumer] = true
			gauge(c.wait, w.Oldest.Seconds(), w.Consumer, w.Topic)
		}
	}
	return nil
}

func (c *InboxCollector) collectSkips(ctx context.Context, gauge scrape.Gauge) {
	skips, err := roster.Skips(ctx, c.db, c.config.Schema, roster.SkipFilter{Most: maxSkips, Types: maxSkipSeries})
	if err != nil {
		return
	}
	for _, s := range skips {
		gauge(c.skipped, float64(s.Events), s.Consumer, s.Topic, s.Type, strconv.FormatBool(s.Routed))
	}
}

func (c *InboxCollector) collectReplays(ctx context.Context, gauge scrape.Gauge) {
	values := make([]float64, len(replayStates)+len(replayResults))
	if postgres.QueryRow(ctx, c.db, c.replays).Scan(pointers(values)...) != nil {
		return
	}
	for i, state := range replayStates {
		gauge(c.jobs, values[i], state)
	}
	for i, result := range replayResults {
		gauge(c.replayed, values[len(replayStates)+i], result)
	}
}

func (c *InboxCollector) collectPauses(ctx context.Context, gauge scrape.Gauge) {
	type pause struct {
		consumer string
		seconds  float64
	}
	pauses, err := postgres.Collect(ctx, c.db, func(p *pause) []any { return []any{&p.consumer, &p.seconds} }, c.pauses, c.config.MaxConsumers)
	if err != nil {
		return
	}
	for _, p := range pauses {
		gauge(c.paused, p.seconds, p.consumer)
	}
}

func (c *InboxCollector) collectAside(ctx context.Context, gauge scrape.Gauge) error {
	type row struct {
		consumer string
		values   []float64
	}
	rows, err := postgres.CollectPlanned(ctx, c.db, postgres.ByIndex, func(r *row) []any {
		r.values = make([]float64, 2*len(asideStates))
		return append([]any{&r.consumer}, pointers(r.values)...)
	}, c.aside, c.config.MaxConsumers)
	if err != nil {
		return err
	}
	for _, r := range rows {
		for i, state := range asideStates {
			gauge(c.events, r.values[i], r.consumer, state)
			gauge(c.oldest, r.values[len(asideStates)+i], r.consumer, state)
		}
	}
	return nil
}

func (c *InboxCollector) collectCalls(ctx context.Context, gauge scrape.Gauge) error {
	totals, err := unfinished.CountCalls(ctx, c.db, c.config.Schema, c.config.MaxConsumers)
	for _, t := range totals {
		gauge(c.calls, float64(t.Calls), t.Consumer)
	}
	return err
}

// pointers returns a pointer to each value, for Scan.
func pointers(values []float64) []any {
	all := make([]any, len(values))
	for i := range values {
		all[i] = &values[i]
	}
	return all
}
