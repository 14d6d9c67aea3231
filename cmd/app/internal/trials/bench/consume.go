package bench

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"io"
	"runtime/pprof"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/cmd/app/internal/broker"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/tools/child"
	"github.com/millrace-go/millrace/internal/tools/measure"
)

const (
	consumeTopic = "consume"
	// The stock consumer is the slowest, so it gets only one in stockShare events.
	stockShare = 4
	// stockFewest is the least number of events for the stock consumer.
	stockFewest = 1000
)

// Consumption compares consumers of one partition.
type Consumption struct {
	Stock, Single, Batch Consumed
	Bare                 Consumed // only the handler's statements: the upper limit for handlers that wait for them
	Slice, BareSlice     Consumed // a handler that takes slices, and its upper limit
	RSSMiB               *float64 // of this process, at its largest
}

// Consume measures three consumers in turn, on the same events in one partition: Watermill's router and Kafka subscriber, a
// pipeline with one transaction for each event, and a pipeline with batches. Then it measures the inserts alone and waits for
// each. Last come a pipeline with slices, and the same work bare.
//
// All use the same driver. Each handler runs one insert, in a transaction that also records the event. If profile is not nil, it
// gets a CPU profile of the pipeline with batches.
func Consume(ctx context.Context, config Config, keys int, profile io.Writer) (all Consumption, err error) {
	write := event.QueueInsert
	if config.Await {
		write = awaited
	}
	err = on(ctx, config, keys, nil, func(b *stage) error {
		if err := b.setConsumers(ctx); err != nil {
			return err
		}
		stock := min(b.Events, max(b.Events/stockShare, stockFewest))
		for _, one := range []struct {
			into   *Consumed
			name   string
			events int
			batch  int
			run    func(*consumer, context.Context) error
		}{
			{&all.Stock, "stock", stock, 0, (*consumer).runStock},
			{&all.Single, "single", b.Events, 0, (*consumer).runPipeline},
			{&all.Batch, "batch", b.Events, inbox.MaxBatchSize, (*consumer).runPipeline},
			{&all.Bare, "bare", b.Events, 0, (*consumer).runBare},
			{&all.Slice, "slice", b.Events, 0, (*consumer).runSlices},
			{&all.BareSlice, "bare_slice", b.Events, 0, (*consumer).runBareSlices},
		} {
			c := &consumer{stage: b, name: one.name, batch: one.batch, events: one.events, write: write, handled: make(chan struct{})}
			c.trips.delay = b.RoundTrip
			if one.batch > 0 && profile != nil {
				if err := pprof.StartCPUProfile(profile); err != nil {
					return err
				}
			}
			*one.into, err = b.consume(ctx, c, one.run)
			pprof.StopCPUProfile() // without one it does nothing
			if err != nil {
				return fmt.Errorf("%s: %w", one.name, err)
			}
		}
		rss, err := child.OwnPeakRSS()
		if errors.Is(err, errors.ErrUnsupported) {
			return nil
		}
		all.RSSMiB = new(float64(rss) / (1 << 20))
		return err
	})
	return all, err
}

// setConsumers makes the tables of all contenders and writes the events to a topic of one partition.
func (b *stage) setConsumers(ctx context.Context) error {
	statements := []string{"create table handled (event_id text primary key)"}
	for _, name := range []string{"stock", "single", "batch", "bare", "slice", "bare_slice"} {
		statements = append(statements, entryTable(name))
		b.groups = append(b.groups, b.topic(name))
	}
	for _, statement := range statements {
		if _, err := b.db.ExecContext(ctx, statement); err != nil {
			return fmt.Errorf("make tables: %w", err)
		}
	}
	topic := b.topic(consumeTopic)
	b.topics = append(b.topics, topic)
	if err := broker.CreateTopics(ctx, b.Brokers, 1, nil, topic); err != nil {
		return err
	}
	client, err := broker.NewClient(b.Brokers)
	if err != nil {
		return err
	}
	defer client.Close()
	records := make([]kgo.Record, b.Events)
	for n := range records {
		if records[n], err = b.load.record(n); err != nil {
			return err
		}
	}
	b.Progress("write events", 0, 1)
	return measure.Produce(ctx, client, topic, records, b.Events)
}

// entryTable returns the statement that creates the table for a consumer's effects.
func entryTable(consumer string) string {
	return "create table entry_" + consumer + " (position bigint generated always as identity, account int not null, event int not null)"
}

// consume runs one consumer and returns its figures.
func (b *stage) consume(ctx context.Context, c *consumer, run func(*consumer, context.Context) error) (Consumed, error) {
	b.Progress(c.name, 0, 1)
	var err error
	if c.db, err = c.trips.open(b.Driver, b.url, singleParallelism+8); err != nil {
		return Consumed{}, err
	}
	defer c.db.Close()
	cpu, err := child.OwnCPU()
	if err != nil {
		return Consumed{}, err
	}
	waits, err := sampleWaits(ctx, b.DB, b.name, func(ctx context.Context) error { return run(c, ctx) })
	if err != nil {
		return Consumed{}, err
	}
	after, err := child.OwnCPU()
	if err != nil {
		return Consumed{}, err
	}
	done := Consumed{
		Name: c.name, Events: c.events, Seconds: c.last.Sub(c.first).Seconds(), Waits: waits, CPUSeconds: (after - cpu).Seconds(),
		P50Milliseconds: percentile(c.each, 50), P99Milliseconds: percentile(c.each, 99),
		RoundTripsPerEvent: float64(c.trips.sent.Load()) / float64(len(c.each)),
	}
	done.EventsPerSecond = float64(c.events) / max(done.Seconds, time.Millisecond.Seconds())
	b.Progress(c.name, 1, 1)
	return done, b.countEntries(ctx, c, &done)
}

//go:embed sql/entries.sql
var entriesSQL string

func (c *consumer) entriesSQL() string {
	return strings.ReplaceAll(entriesSQL, "{{entries}}", "entry_"+c.name)
}

// countEntries looks for every event in the table that a contender's handlers wrote.
func (b *stage) countEntries(ctx context.Context, c *consumer, done *Consumed) error {
	var distinct, beyond int
	err := b.db.QueryRowContext(ctx, c.entriesSQL(), c.events).Scan(&distinct, &beyond, &done.Duplicated, &done.Reordered)
	if err != nil {
		return fmt.Errorf("count entries: %w", err)
	}
	done.Lost = c.events - distinct
	return nil
}

// Consumed holds the figures of one consumer.
type Consumed struct {
	Name            string
	Events          int
	Seconds         float64 // from the first delivery to the last commit
	EventsPerSecond float64
	// P50Milliseconds and P99Milliseconds are from delivery to commit.
	P50Milliseconds, P99Milliseconds float64
	// CPUSeconds is the processor time that this process used while the contender ran.
	CPUSeconds         float64
	RoundTripsPerEvent float64
	Waits              Waits

	Lost, Duplicated, Reordered int
}
