package trials

import (
	"context"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/cmd/app/internal/trials/bench"
)

const (
	manyAggregates = "1,000 aggregates, 6 partitions"
	plainProducer  = "a plain producer, same records, same run"

	maxBenchRelays = 16
)

func newBenchRelay(a *app) *cobra.Command {
	var (
		hold      bool
		sustained time.Duration
		rate      float64
		relays    int
	)
	cmd := &cobra.Command{
		Use:   "relay",
		Short: "Compare the relay with a plain producer",
		Long: `Writes events for 1,000 aggregates. It measures a relay process and a plain producer (acks=all, idempotent,
asynchronous). It also measures the latency at 10 events a second, and the queries of an idle relay. All events are read
back and counted. PostgreSQL and Kafka keep every payload until the end, so lower --events for large payloads.

With --sustained, 16 connections write one event in each transaction while the relay runs. --rate 0 means 80 % of the
writers' top speed, and --events applies only to the plain producer. A growing backlog gives exit code 3.

With several --relays, CPU is their sum and memory is their maximum.` + benchKafkaNote,
	}
	a.benchCommand(cmd, benchmark{
		kafka: true, payload: true, events: 20_000,
		check: func() error {
			switch {
			case relays < 1 || relays > maxBenchRelays:
				return fmt.Errorf("--relays %v must be between 1 and %d", relays, maxBenchRelays)
			case sustained < 0 || sustained > 0 && sustained < time.Second:
				return fmt.Errorf("--sustained %v must be at least 1s", sustained)
			case rate < 0 || math.IsInf(rate, 0) || math.IsNaN(rate):
				return fmt.Errorf("--rate %v must be 0 or more", rate)
			case rate > 0 && sustained == 0:
				return errors.New("--rate needs --sustained")
			}
			return nil
		},
		measure: func(ctx context.Context, config bench.Config, s *command.Services) (report, error) {
			config.HoldTransaction, config.Sustained, config.Rate, config.Relays = hold, sustained, rate, relays
			if sustained > 0 {
				return benchSustained(ctx, config, s)
			}
			figures, err := bench.Relay(ctx, config)
			return newRelayReport(figures, config, s, manyAggregates, plainProducer), err
		},
	})
	cmd.Flags().BoolVar(&hold, "hold-transaction", false, "keep a foreign transaction open for the whole run")
	cmd.Flags().IntVar(&relays, "relays", 1, "relay processes that share the work")
	cmd.Flags().DurationVar(&sustained, "sustained", 0, "write for this long while the relay runs, instead of beforehand")
	cmd.Flags().Float64Var(&rate, "rate", 0, "events a second with --sustained, 0 = 80 % of the writers' top speed")
	return cmd
}

func benchSustained(ctx context.Context, config bench.Config, s *command.Services) (report, error) {
	figures, backlog, err := bench.Sustained(ctx, config)
	r := newRelayReport(figures, config, s, manyAggregates, plainProducer)
	r.Sustained = &sustainedReport{
		AskedPerSecond: tenths(backlog.AskedPerSecond), WrittenPerSecond: tenths(backlog.WrittenPerSecond),
		MaxBacklog: backlog.Max, FinalBacklog: backlog.Final, Flat: backlog.Flat,
	}
	return r, err
}

func newBenchHotKey(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "hot-key",
		Short: "Measure the relay with events of one aggregate only",
		Long: `Compares a relay's rate for a single aggregate with its rate for 1,000 aggregates. It also measures the latency and the
queries of an idle relay. All events are read back and counted.` + benchKafkaNote,
	}
	return a.benchCommand(cmd, benchmark{kafka: true, events: 20_000, measure: func(ctx context.Context, config bench.Config, s *command.Services) (report, error) {
		figures, err := bench.HotKey(ctx, config)
		return newRelayReport(figures, config, s, "one aggregate", "the relay with 1,000 aggregates, same run"), err
	}})
}

func newBenchLatency(a *app) *cobra.Command {
	var rate float64
	cmd := &cobra.Command{
		Use:   "latency",
		Short: "Measure the time from commit to consumer at a low rate",
		Long: `Commits --rate events a second while a relay process runs. It measures the time from each commit until a consumer has
the event, and then the queries of the idle relay. limit_per_second, ratio and relay_cpu_us_per_event are null.` + benchKafkaNote,
	}
	a.benchCommand(cmd, benchmark{
		kafka: true, events: 200,
		check: func() error {
			if rate >= 0.1 && rate <= 1000 { // not NaN either
				return nil
			}
			return fmt.Errorf("--rate %v must be between 0.1 and 1000", rate)
		},
		measure: func(ctx context.Context, config bench.Config, s *command.Services) (report, error) {
			config.Rate = rate
			figures, err := bench.Latency(ctx, config)
			r := newRelayReport(figures, config, s, manyAggregates, "")
			r.CPUPerEvent = nil // most processor time is spent between events
			return r, err
		},
	})
	cmd.Flags().Float64Var(&rate, "rate", 10, "events a second")
	return cmd
}

// writeReport has the figures of the run with the most connections at its top level. Runs lists all runs.
type writeReport struct {
	benchReport
	Runs []writeRun `json:"runs"`
}

// writeRun is one number of connections. The limit is the same transaction with Watermill's publisher.
type writeRun struct {
	Connections     int     `json:"connections"`
	Events          int     `json:"events"`
	Seconds         float64 `json:"seconds"`
	LimitSeconds    float64 `json:"limit_seconds"`
	EventsPerSecond float64 `json:"events_per_second"`
	LimitPerSecond  float64 `json:"limit_per_second"`
	Ratio           float64 `json:"ratio"`
	UnpreparedRatio float64 `json:"unprepared_ratio"`
	P50             float64 `json:"p50_ms"`
	P99             float64 `json:"p99_ms"`
	LimitP50        float64 `json:"limit_p50_ms"`
	LimitP99        float64 `json:"limit_p99_ms"`
}

func newBenchWrite(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "write",
		Short: "Compare the publisher with Watermill's SQL publisher",
		Long: `Measures a transaction that updates one row and writes one event, on 1 and on 16 connections. Millrace's publisher and
watermill-sql (DefaultPostgreSQLSchema) take turns for 6 rounds. The figures come from the middle rounds.

ratio is Millrace's time divided by Watermill's, so less is better. unprepared_ratio is measured without
outbox.PrepareInsert, as behind some poolers. The top-level fields describe 16 connections, and p50_ms and p99_ms one
transaction. No relay runs, so rss_mb, cpu_seconds and idle_queries_per_second are null.` + benchNote,
	}
	return a.benchCommand(cmd, benchmark{events: 5000, measure: func(ctx context.Context, config bench.Config, s *command.Services) (report, error) {
		writes, err := bench.Write(ctx, config)
		return newWriteReport(writes, s), err
	}})
}

func newWriteReport(writes []bench.Writes, s *command.Services) writeReport {
	r := writeReport{Services: demoServices{Postgres: s.PostgresSource, Kafka: "not used"}}
	for _, w := range writes {
		run := writeRun{
			Connections: w.Connections, Events: w.Events,
			Seconds: thousandths(w.Seconds), LimitSeconds: thousandths(w.Stock),
			EventsPerSecond: math.Round(w.EventsPerSecond), LimitPerSecond: math.Round(w.StockPerSecond),
			Ratio: thousandths(w.Ratio()), UnpreparedRatio: thousandths(w.UnpreparedRatio()),
			P50: w.P50Milliseconds, P99: w.P99Milliseconds, LimitP50: w.StockP50Milliseconds, LimitP99: w.StockP99Milliseconds,
		}
		r.Runs = append(r.Runs, run)
		r.Events, r.Seconds, r.EventsPerSecond = run.Events, run.Seconds, run.EventsPerSecond
		r.LimitPerSecond, r.Ratio, r.P50, r.P99 = &run.LimitPerSecond, &run.Ratio, &run.P50, &run.P99
		r.Lost += w.Lost
		r.Reordered += w.Reordered
	}
	return r
}

func (r writeReport) show(t table.Writer) {
	t.AppendHeader(table.Row{"connections", "transactions/s", "with Watermill's", "time ratio", "unprepared", "p50, p99 ms", "with Watermill's"})
	for _, run := range r.Runs {
		t.AppendRow(table.Row{
			run.Connections, run.EventsPerSecond, run.LimitPerSecond, fmt.Sprintf("%.3f", run.Ratio), fmt.Sprintf("%.3f", run.UnpreparedRatio),
			fmt.Sprintf("%.2f, %.2f", run.P50, run.P99), fmt.Sprintf("%.2f, %.2f", run.LimitP50, run.LimitP99),
		})
	}
	r.showCounts(t, "counted in the outbox")
}
