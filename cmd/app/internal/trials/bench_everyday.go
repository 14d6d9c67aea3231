package trials

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/cmd/app/internal/trials/bench"
	"github.com/millrace-go/millrace/internal/tools/measure"
)

const maxEverydayRounds = 100

var everydaySystems = []string{bench.SystemWatermill, bench.SystemMillrace, bench.SystemBatch, bench.SystemSkips}

// everydayFlags are the flags of "bench everyday".
type everydayFlags struct {
	bench.EverydayConfig

	rate float64
}

func newBenchEveryday(a *app) *cobra.Command {
	var f everydayFlags
	cmd := &cobra.Command{
		Use:   "everyday",
		Short: "Measure what an ordinary event adds to PostgreSQL's work",
		Long: `A service writes one business row and one event in each transaction, and a handler inserts a row for each event.
Each round first measures those two transactions without events, and subtracts their cost from that of each system.
The total CPU includes those transactions.
A figure is the median of the rounds, with their range in brackets. The defaults take about five minutes.

Systems:
  watermill  its forwarder on a self-deleting queue table, and a router with an insert-or-ignore
  millrace   pipeline.Open with one consumer and a declared event
  batch      the same with Batch: 16
  skips      like millrace, and three more consumers that want another type of the topic

No row is old enough to be deleted: "bench steady" includes that work. WAL is that of the whole server.
The size includes dead rows, such as those of Watermill's queue, until autovacuum frees them.
PostgreSQL's CPU is known only on Linux, and only if the benchmark starts it, so give no database URL.

Exit code 3: Millrace lost, duplicated or reordered an effect.` + benchKafkaNote,
		Example: `  millrace bench everyday
  millrace bench everyday --systems watermill,millrace --rate 20 --duration 1m`,
	}
	a.benchCommand(cmd, benchmark{kafka: true, payload: true, check: f.check, measure: f.measure})
	flags := cmd.Flags()
	flags.StringSliceVar(&f.Systems, "systems", everydaySystems, "systems to measure")
	flags.IntVar(&f.Rounds, "rounds", 3, "how often each system is measured")
	flags.DurationVar(&f.Duration, "duration", 12*time.Second, "measured time of each turn, after a third as much to warm up")
	flags.Float64Var(&f.rate, "rate", 200, "events a second to write")
	return cmd
}

func (f *everydayFlags) check() error {
	switch {
	case f.Rounds < 1 || f.Rounds > maxEverydayRounds:
		return fmt.Errorf("--rounds %d must be between 1 and %d", f.Rounds, maxEverydayRounds)
	case f.Duration < time.Second:
		return fmt.Errorf("--duration %v must be at least 1s", f.Duration)
	}
	return errors.Join(checkChoice("systems", f.Systems, everydaySystems), checkRate(f.rate))
}

func (f *everydayFlags) measure(ctx context.Context, config bench.Config, s *command.Services) (report, error) {
	config.Rate, f.Servers = f.rate, serverIDs(s)
	rounds, err := bench.Everyday(ctx, config, f.EverydayConfig)
	if err != nil {
		return nil, err
	}
	r := newEverydayReport(rounds)
	r.Services = demoServices{Postgres: s.PostgresSource, Kafka: s.KafkaSource}
	r.AskedPerSecond, r.DurationMS, r.PayloadBytes = f.rate, f.Duration.Milliseconds(), config.PayloadBytes
	return r, nil
}

type everydayReport struct {
	Services       demoServices   `json:"services"`
	AskedPerSecond float64        `json:"asked_per_second"`
	DurationMS     int64          `json:"duration_ms"`
	Rounds         int            `json:"rounds"`
	PayloadBytes   int            `json:"payload_bytes"`
	Systems        []everydayCost `json:"systems"`

	// These count the faults of Millrace's systems.
	Lost       int `json:"lost"`
	Duplicated int `json:"duplicated"`
	Reordered  int `json:"reordered"`
}

// everydayCost is what a system adds to the application for each event. A figure is null if it is unknown.
type everydayCost struct {
	System          string  `json:"system"`
	EventsPerSecond *spread `json:"events_per_second"`
	PostgresCPU     *spread `json:"postgres_cpu_us_per_event"`
	Ratio           *spread `json:"ratio"` // of PostgresCPU to Watermill's in the same round
	CPU             *spread `json:"cpu_us_per_event"`
	WALBytes        *spread `json:"wal_bytes_per_event"`
	Bytes           *spread `json:"bytes_per_event"`

	// The totals include the application's own transactions.
	TotalPostgresCPU *spread `json:"total_postgres_cpu_us_per_event"`
	TotalRatio       *spread `json:"total_ratio"` // of TotalPostgresCPU to Watermill's in the same round
	TotalCPU         *spread `json:"total_cpu_us_per_event"`
}

// newEverydayReport needs rounds that begin with the application, and have the same systems in the same order.
func newEverydayReport(rounds [][]bench.SteadyRun) everydayReport {
	r := everydayReport{Rounds: len(rounds)}
	stock := slices.IndexFunc(rounds[0], func(run bench.SteadyRun) bool { return run.System == bench.SystemWatermill })
	for n := 1; n < len(rounds[0]); n++ {
		var rate, postgres, ratio, cpu, wal, bytes, totalPostgres, totalRatio, totalCPU []float64
		for _, round := range rounds {
			bare, run := round[0], round[n]
			rate, cpu = append(rate, run.EventsPerSecond), append(cpu, run.CPU-bare.CPU)
			wal, bytes = append(wal, run.WALBytesPerEvent-bare.WALBytesPerEvent), append(bytes, run.BytesPerEvent-bare.BytesPerEvent)
			totalCPU = append(totalCPU, run.CPU)
			if added, known := addedToPostgres(round, n); known {
				postgres, totalPostgres = append(postgres, added), append(totalPostgres, *run.PostgresCPU)
				if byStock, _ := addedToPostgres(round, stock); byStock > 0 {
					ratio, totalRatio = append(ratio, added/byStock), append(totalRatio, *run.PostgresCPU / *round[stock].PostgresCPU)
				}
			}
			if n != stock {
				r.Lost, r.Duplicated, r.Reordered = r.Lost+run.Lost, r.Duplicated+run.Duplicated, r.Reordered+run.Reordered
			}
		}
		r.Systems = append(r.Systems, everydayCost{
			System: rounds[0][n].System, EventsPerSecond: spreadOf(rate, tenths), PostgresCPU: spreadOf(postgres, math.Round),
			Ratio: spreadOf(ratio, thousandths), CPU: spreadOf(cpu, math.Round), WALBytes: spreadOf(wal, math.Round), Bytes: spreadOf(bytes, math.Round),
			TotalPostgresCPU: spreadOf(totalPostgres, math.Round), TotalRatio: spreadOf(totalRatio, thousandths), TotalCPU: spreadOf(totalCPU, math.Round),
		})
	}
	return r
}

// addedToPostgres returns the processor time that a round's nth system adds. n is negative for a system that did not run.
func addedToPostgres(round []bench.SteadyRun, n int) (microseconds float64, known bool) {
	if n < 0 || round[0].PostgresCPU == nil || round[n].PostgresCPU == nil {
		return 0, false
	}
	return *round[n].PostgresCPU - *round[0].PostgresCPU, true
}

func (r everydayReport) trouble() error {
	if r.Lost != 0 || r.Duplicated > 0 || r.Reordered > 0 {
		return errors.New("effects lost, duplicated or out of order")
	}
	return nil
}

func (r everydayReport) show(t table.Writer) {
	for _, c := range r.Systems {
		t.AppendRows([]table.Row{
			{c.System, c.EventsPerSecond.text("%.0f", "/s"), "adds for each event:"},
			{"  PostgreSQL's CPU", c.PostgresCPU.text("%.0f", " µs"), "against Watermill: " + c.Ratio.text("%.2f", "")},
			{"    in total", c.TotalPostgresCPU.text("%.0f", " µs"), "against Watermill: " + c.TotalRatio.text("%.2f", "")},
			{"  the service's CPU", c.CPU.text("%.0f", " µs"), ""},
			{"    in total", c.TotalCPU.text("%.0f", " µs"), ""},
			{"  WAL", c.WALBytes.text("%.0f", " B"), ""},
			{"  tables and indexes", c.Bytes.text("%.0f", " B"), ""},
		})
		t.AppendSeparator()
	}
	benchReport{Lost: r.Lost, Duplicated: r.Duplicated, Reordered: r.Reordered}.showCounts(t, "in the tables of Millrace's handlers")
}

// spread is a figure over the rounds.
type spread struct {
	Median float64 `json:"median"`
	Min    float64 `json:"min"`
	Max    float64 `json:"max"`
}

func spreadOf(values []float64, round func(float64) float64) *spread {
	if len(values) == 0 {
		return nil
	}
	return &spread{round(measure.Median(values)), round(slices.Min(values)), round(slices.Max(values))}
}

func (s *spread) text(verb, unit string) string {
	switch {
	case s == nil:
		return "unknown"
	case s.Min == s.Max:
		return fmt.Sprintf(verb+unit, s.Median)
	}
	return fmt.Sprintf(verb+unit+" ("+verb+" to "+verb+")", s.Median, s.Min, s.Max)
}
