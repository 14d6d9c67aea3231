package trials

import (
	"context"
	"errors"
	"fmt"
	"math"
	"os"
	"time"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/cmd/app/internal/trials/bench"
)

// consumeReport begins with the figures for one transaction per event. Its limit is Watermill's stock router.
type consumeReport struct {
	benchReport
	StockPerSecond float64       `json:"stock_events_per_second"`
	BatchPerSecond float64       `json:"batch_events_per_second"`
	BatchRatio     float64       `json:"batch_ratio"`
	SlicePerSecond float64       `json:"slice_events_per_second"`
	SliceRatio     float64       `json:"slice_ratio"`
	SliceOfLimit   float64       `json:"slice_of_limit"`
	Consumers      []consumerRun `json:"consumers"`
}

// consumerRun holds the figures of one contender and says where it spent its time.
type consumerRun struct {
	Name            string  `json:"name"`
	Events          int     `json:"events"`
	Seconds         float64 `json:"seconds"`
	EventsPerSecond float64 `json:"events_per_second"`
	P50             float64 `json:"p50_ms"`
	P99             float64 `json:"p99_ms"`
	CPUPerEvent     float64 `json:"cpu_us_per_event"`
	RoundTrips      float64 `json:"round_trips_per_event"`
	Sessions        waits   `json:"sessions"`
	Lost            int     `json:"lost"`
	Duplicated      int     `json:"duplicated"`
	Reordered       int     `json:"reordered"`
}

// waits holds the average number of sessions in a transaction, by the reason for their wait.
type waits struct {
	Client float64 `json:"client"`
	Commit float64 `json:"commit"`
	Lock   float64 `json:"lock"`
	CPU    float64 `json:"cpu"`
	Other  float64 `json:"other"`
}

func newBenchConsume(a *app) *cobra.Command {
	var (
		keys    int
		profile string
		driver  string
		await   bool
		trip    time.Duration
	)
	cmd := &cobra.Command{
		Use:   "consume",
		Short: "Compare consumers with Watermill's router",
		Long: `Writes events with --keys keys to one partition, and measures four consumers in turn:

  - Watermill's router with watermill-kafka and "on conflict do nothing",
    on a quarter of the events (at least 1,000)
  - a pipeline with one transaction for each event, 16 at a time
  - a pipeline with Batch 60
  - a pipeline whose handler takes slices, with one insert for each slice

The pipelines come from pipeline.New, on the plain driver. With pgx, pipeline.Open saves one round trip in each transaction.

Each handler inserts one row into a table without a unique key. The pipelines queue that insert (event.QueueInsert),
unless you add --await. "bare" measures the awaited inserts alone, 60 in each of 16 concurrent transactions. That is
the limit with --await. Use --round-trip to simulate a remote database.

"bare_slice" is the work of slices without router and order, on two connections, or on one with --keys 1.
slice_of_limit compares with it. ratio, batch_ratio and slice_ratio compare with Watermill's router (limit_per_second).

The top-level fields describe the pipeline without batches. For slices, the times start when the handler is called.
p50_ms and p99_ms run from delivery to commit. cpu_seconds and rss_mb describe this process. "sessions"
is the average number of database sessions that wait for the client, a commit or a lock, or use the CPU.` + benchKafkaNote,
	}
	a.benchCommand(cmd, benchmark{
		kafka: true, events: 20_000,
		check: func() error {
			switch {
			case keys < 1:
				return fmt.Errorf("--keys %v must be at least 1", keys)
			case trip != 0 && trip < time.Millisecond: // timers are no finer where nothing else is running
				return fmt.Errorf("--round-trip %s must be 0, or at least 1ms", trip)
			case driver != bench.DriverPQ && driver != bench.DriverPGX:
				return fmt.Errorf("--driver %q is unknown: use %s or %s", driver, bench.DriverPQ, bench.DriverPGX)
			}
			return nil
		},
		measure: func(ctx context.Context, config bench.Config, s *command.Services) (report, error) {
			config.Driver, config.Await, config.RoundTrip = driver, await, trip
			if profile == "" {
				all, err := bench.Consume(ctx, config, keys, nil)
				return newConsumeReport(all, s), err
			}
			file, err := os.Create(profile) //nolint:gosec // the operator names the file
			if err != nil {
				return nil, err
			}
			all, err := bench.Consume(ctx, config, keys, file)
			return newConsumeReport(all, s), errors.Join(err, file.Close())
		},
	})
	cmd.Flags().StringVar(&driver, "driver", bench.DriverPQ, "database driver of all consumers: postgres (lib/pq) or pgx")
	cmd.Flags().BoolVar(&await, "await", false, "handlers wait for the answer to their insert instead of queueing it")
	cmd.Flags().DurationVar(&trip, "round-trip", 0, "added to each round trip to the database, as if it were across a network; 1ms at least, or 0")
	cmd.Flags().IntVar(&keys, "keys", 1000, "number of keys")
	cmd.Flags().StringVar(&profile, "profile", "", "file for a CPU profile of this process while the batches run")
	return cmd
}

func newConsumeReport(all bench.Consumption, s *command.Services) consumeReport {
	single, stock := all.Single, all.Stock
	r := consumeReport{
		benchReport: benchReport{
			Services: demoServices{Postgres: s.PostgresSource, Kafka: s.KafkaSource},
			Events:   single.Events, Seconds: thousandths(single.Seconds), EventsPerSecond: math.Round(single.EventsPerSecond),
			P50: &single.P50Milliseconds, P99: &single.P99Milliseconds,
			RSSMiB: rounded(all.RSSMiB, tenths), CPUSeconds: rounded(&single.CPUSeconds, thousandths),
		},
		StockPerSecond: math.Round(stock.EventsPerSecond),
		BatchPerSecond: math.Round(all.Batch.EventsPerSecond),
		SlicePerSecond: math.Round(all.Slice.EventsPerSecond),
	}
	if limit := all.BareSlice.EventsPerSecond; limit > 0 {
		r.SliceOfLimit = thousandths(all.Slice.EventsPerSecond / limit)
	}
	if stock.EventsPerSecond > 0 {
		limit, ratio := r.StockPerSecond, thousandths(single.EventsPerSecond/stock.EventsPerSecond)
		r.LimitPerSecond, r.Ratio = &limit, &ratio
		r.BatchRatio = thousandths(all.Batch.EventsPerSecond / stock.EventsPerSecond)
		r.SliceRatio = thousandths(all.Slice.EventsPerSecond / stock.EventsPerSecond)
	}
	for _, c := range []bench.Consumed{stock, single, all.Batch, all.Bare, all.Slice, all.BareSlice} {
		r.Consumers = append(r.Consumers, consumerRun{
			Name: c.Name, Events: c.Events, Seconds: thousandths(c.Seconds), EventsPerSecond: math.Round(c.EventsPerSecond),
			P50: c.P50Milliseconds, P99: c.P99Milliseconds,
			CPUPerEvent: tenths(1e6 * c.CPUSeconds / float64(max(c.Events, 1))), RoundTrips: thousandths(c.RoundTripsPerEvent),
			Sessions: waits{
				Client: tenths(c.Waits.Client), Commit: tenths(c.Waits.Commit), Lock: tenths(c.Waits.Lock),
				CPU: tenths(c.Waits.CPU), Other: tenths(c.Waits.Other),
			},
			Lost: c.Lost, Duplicated: c.Duplicated, Reordered: c.Reordered,
		})
	}
	for _, c := range []bench.Consumed{single, all.Batch, all.Slice} { // the stock router is not judged
		r.Lost, r.Duplicated, r.Reordered = r.Lost+c.Lost, r.Duplicated+c.Duplicated, r.Reordered+c.Reordered
	}
	return r
}

// trouble returns an error if the run found a fault.
func (r consumeReport) trouble() error {
	if r.Duplicated > 0 {
		return errors.New("effects duplicated")
	}
	return r.benchReport.trouble()
}

func (r consumeReport) show(t table.Writer) {
	t.AppendHeader(table.Row{
		"consumer", "events/s", "ratio", "p50, p99 ms", "CPU µs/event", "round trips/event", "sessions: client, commit, lock, cpu, other",
	})
	for _, c := range r.Consumers {
		ratio := ""
		if r.LimitPerSecond != nil {
			ratio = fmt.Sprintf("%.2f", c.EventsPerSecond / *r.LimitPerSecond)
		}
		s := c.Sessions
		t.AppendRow(table.Row{
			c.Name, c.EventsPerSecond, ratio, fmt.Sprintf("%.1f, %.1f", c.P50, c.P99), c.CPUPerEvent, fmt.Sprintf("%.2f", c.RoundTrips),
			fmt.Sprintf("%.1f, %.1f, %.1f, %.1f, %.1f", s.Client, s.Commit, s.Lock, s.CPU, s.Other),
		})
	}
	r.showCounts(t, "counted in the tables")
}
