package trials

import (
	"context"
	"errors"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/cmd/app/internal/trials/bench"
)

const maxUpkeepProcesses = 8

var (
	steadyWorkloads = []string{bench.WorkloadSingle, bench.WorkloadBatch}
	steadySystems   = []string{bench.SystemMillrace, bench.SystemWithoutUpkeep, bench.SystemWatermill, bench.SystemTwoConsumers}
)

// steadyFlags are the flags of "bench steady".
type steadyFlags struct {
	bench.SteadyConfig

	rate    float64
	disturb bool
}

func newBenchSteady(a *app) *cobra.Command {
	var f steadyFlags
	cmd := &cobra.Command{
		Use:   "steady",
		Short: "Find the rate that writing, relaying, consuming, proving and deleting keep up together",
		Long: `All stages work at the same time, and rows are deleted after --window. The writers wait while a second of events is
unhandled, the newest proof is two windows old, or the oldest row three. The result is the rate of the slowest stage
in the last two thirds of a run. With --rate, the writers do not wait. The defaults take about five minutes.

Workloads:
  single          one declared event a transaction, with an automatic version; the handler waits for its insert
  batch           a list of 100 events a transaction, and consumers with batches and queued inserts

Systems:
  millrace        pipeline.Open with one consumer, whose handler decodes the event and inserts a row
  without-upkeep  the same without proof and deletion, for half of --duration
  watermill       its forwarder on a self-deleting queue table, a router with an insert-or-ignore, a periodic DELETE;
                  the same payloads and handler, but no versions are counted
  two-consumers   like millrace, to find what a further consumer costs; only under the last workload

The size is that of the files of all tables and indexes, without the handlers' rows. Autovacuum starts once a minute,
so with a shorter window the benchmark vacuums by itself. WAL is that of the whole server. The servers' CPU is known
only on Linux, and only if the benchmark starts them. The topic keeps all records until the run ends.

With --disturb, keep --window at a minute or more. It is also the dedup window, and after the restart the relay
sends some events again. A duplicate that is read later than that takes effect twice, and the run fails.

Exit code 3: an effect was lost, duplicated or out of order, a reconciliation found a difference, or a run of millrace
was not flat. In a flat run, the backlog does not grow, and the size grows by at most 20 % in the last third.
If the size grew more, but only with the number of stored events, the tables were still filling. The run is then
reported as too short to judge, and the exit code is 0. Repeat it with a longer --duration, or with a fixed --rate.` + benchKafkaNote,
		Example: `  millrace bench steady --workloads single --systems millrace,watermill --payload-bytes 10000
  millrace bench steady --workloads batch --systems millrace,without-upkeep
  millrace bench steady --workloads batch --systems millrace --rate 2100 --duration 20m --window 1m --upkeep-processes 2 --disturb`,
	}
	a.benchCommand(cmd, benchmark{kafka: true, payload: true, check: f.check, measure: f.measure})
	flags := cmd.Flags()
	flags.StringSliceVar(&f.Workloads, "workloads", steadyWorkloads, "workloads to run")
	flags.StringSliceVar(&f.Systems, "systems", steadySystems, "systems to measure")
	flags.DurationVar(&f.Duration, "duration", 40*time.Second, "length of each run; eight windows or more give a good figure")
	flags.DurationVar(&f.Window, "window", 5*time.Second, "age at which rows are deleted")
	flags.Float64Var(&f.rate, "rate", 0, "events a second to write; 0 finds the highest rate")
	flags.IntVar(&f.UpkeepProcesses, "upkeep-processes", 0, `processes of "millrace run" that reconcile and delete; with 0, the pipeline does`)
	flags.BoolVar(&f.disturb, "disturb", false, "in the first third of millrace, keep a transaction open for up to a minute and restart PostgreSQL")
	return cmd
}

func (f *steadyFlags) check() error {
	switch {
	case f.Window < time.Second || f.Window%time.Millisecond != 0:
		return fmt.Errorf("--window %v must be at least 1s, in whole milliseconds", f.Window)
	case f.Duration/3 < f.Window:
		return fmt.Errorf("--duration %v must be at least three times --window %v", f.Duration, f.Window)
	case f.UpkeepProcesses < 0 || f.UpkeepProcesses > maxUpkeepProcesses:
		return fmt.Errorf("--upkeep-processes %d must be between 0 and %d", f.UpkeepProcesses, maxUpkeepProcesses)
	case f.UpkeepProcesses > 0 && f.Window < time.Minute:
		return fmt.Errorf(`--window %v is too short for --upkeep-processes: "millrace run" keeps rows for at least 1m`, f.Window)
	case f.disturb && !slices.Contains(f.Systems, bench.SystemMillrace):
		return errors.New("--disturb needs millrace among --systems")
	}
	err := errors.Join(checkChoice("workloads", f.Workloads, steadyWorkloads), checkChoice("systems", f.Systems, steadySystems))
	if f.rate != 0 {
		err = errors.Join(err, checkRate(f.rate))
	}
	return err
}

// checkChoice refuses an empty list, and unknown and repeated names.
func checkChoice(flag string, chosen, known []string) error {
	valid := len(chosen) > 0
	for n, name := range chosen {
		valid = valid && slices.Contains(known, name) && !slices.Contains(chosen[:n], name)
	}
	if !valid {
		return fmt.Errorf("--%s %q: choose among %s, each once", flag, strings.Join(chosen, ","), strings.Join(known, ", "))
	}
	return nil
}

func (f *steadyFlags) measure(ctx context.Context, config bench.Config, s *command.Services) (report, error) {
	config.Rate = f.rate
	if f.disturb {
		if s.Postgres == nil {
			return nil, command.Usage(errors.New("--disturb restarts PostgreSQL, so the benchmark must start it: " +
				"give no database URL, and a --state-dir that no other command uses"))
		}
		f.Restart = s.RestartPostgres
	}
	f.Servers = serverIDs(s)
	runs, err := bench.Steady(ctx, config, f.SteadyConfig)
	if err != nil {
		return nil, err
	}
	r := newSteadyReport(runs, f.SteadyConfig, s)
	r.PayloadBytes = config.PayloadBytes
	return r, nil
}

// serverIDs returns the function for bench.SteadyConfig.Servers.
func serverIDs(s *command.Services) func() (postgres, kafka int) {
	return func() (postgres, kafka int) {
		if s.Postgres != nil {
			postgres = s.Postgres.PID()
		}
		if s.Kafka != nil {
			kafka = s.Kafka.PID()
		}
		return postgres, kafka
	}
}

// steadyReport begins with the figures of the last workload. A figure is null if its system did not run.
type steadyReport struct {
	Services     demoServices `json:"services"`
	Workload     string       `json:"workload"`
	PayloadBytes int          `json:"payload_bytes"`

	EventsPerSecond        *float64 `json:"events_per_second"`
	WithoutUpkeepPerSecond *float64 `json:"without_upkeep_per_second"`
	StockPerSecond         *float64 `json:"stock_events_per_second"`
	Ratio                  *float64 `json:"ratio"` // to the rate without upkeep
	SizeGrowth             *float64 `json:"size_growth"`

	// The bytes are those without upkeep, where the tables have no free space.
	BytesPerEvent    *float64 `json:"bytes_per_event"`
	WALBytesPerEvent *float64 `json:"wal_bytes_per_event"`
	ConsumerBytes    *float64 `json:"further_consumer_bytes_per_event"`
	ConsumerWALBytes *float64 `json:"further_consumer_wal_bytes_per_event"`

	Lost       int `json:"lost"`
	Duplicated int `json:"duplicated"`
	Reordered  int `json:"reordered"`

	WindowMS   int64       `json:"window_ms"`
	IntervalMS int64       `json:"upkeep_interval_ms"`
	VacuumMS   int64       `json:"vacuum_interval_ms"` // 0 = only autovacuum
	Runs       []steadyRun `json:"runs"`
}

// steadyRun is a bench.SteadyRun as scripts read it.
type steadyRun struct {
	Workload         string   `json:"workload"`
	System           string   `json:"system"`
	Events           int      `json:"events"`
	Seconds          float64  `json:"seconds"`
	EventsPerSecond  float64  `json:"events_per_second"`
	Limit            string   `json:"limit"`
	Flat             bool     `json:"flat"`
	TooShort         bool     `json:"too_short"`
	SizeMiB          float64  `json:"size_mb"`
	SizeGrowth       float64  `json:"size_growth"`
	Backlog          float64  `json:"max_backlog"`
	ProofAgeMS       float64  `json:"max_proof_age_ms"`
	OldestRowAgeMS   float64  `json:"max_row_age_ms"`
	BytesPerEvent    float64  `json:"bytes_per_event"`
	InboxBytes       float64  `json:"inbox_bytes_per_event"`
	WALBytesPerEvent float64  `json:"wal_bytes_per_event"`
	CPU              float64  `json:"cpu_us_per_event"`
	PostgresCPU      *float64 `json:"postgres_cpu_us_per_event"`
	KafkaCPU         *float64 `json:"kafka_cpu_us_per_event"`
	Reconciliations  int      `json:"reconciliations"`
	Unbalanced       int      `json:"unbalanced"`
	Lost             int      `json:"lost"`
	Duplicated       int      `json:"duplicated"`
	Reordered        int      `json:"reordered"`
}

func newSteadyRun(r bench.SteadyRun) steadyRun {
	return steadyRun{
		Workload: r.Workload, System: r.System, Events: r.Events, Seconds: tenths(r.Seconds), EventsPerSecond: math.Round(r.EventsPerSecond),
		Limit: r.Limit, Flat: r.Flat, TooShort: r.TooShort, SizeMiB: tenths(r.Bytes / (1 << 20)), SizeGrowth: thousandths(r.SizeGrowth), Backlog: r.Backlog,
		ProofAgeMS: math.Round(1000 * r.ProofAgeSeconds), OldestRowAgeMS: math.Round(1000 * r.OldestRowAgeSeconds),
		BytesPerEvent: math.Round(r.BytesPerEvent), InboxBytes: math.Round(r.InboxBytesPerEvent), WALBytesPerEvent: math.Round(r.WALBytesPerEvent),
		CPU: tenths(r.CPU), PostgresCPU: rounded(r.PostgresCPU, tenths), KafkaCPU: rounded(r.KafkaCPU, tenths),
		Reconciliations: r.Reconciliations, Unbalanced: r.Unbalanced, Lost: r.Lost, Duplicated: r.Duplicated, Reordered: r.Reordered,
	}
}

func newSteadyReport(runs []bench.SteadyRun, config bench.SteadyConfig, s *command.Services) steadyReport {
	r := steadyReport{
		Services: demoServices{Postgres: s.PostgresSource, Kafka: s.KafkaSource}, Workload: runs[len(runs)-1].Workload,
		WindowMS: config.Window.Milliseconds(), IntervalMS: config.Interval().Milliseconds(), VacuumMS: config.VacuumInterval().Milliseconds(),
	}
	last := map[string]*steadyRun{}
	for _, done := range runs {
		run := newSteadyRun(done)
		r.Runs, last[run.System] = append(r.Runs, run), &run
		r.Lost, r.Duplicated, r.Reordered = r.Lost+run.Lost, r.Duplicated+run.Duplicated, r.Reordered+run.Reordered
	}
	if without := last[bench.SystemWithoutUpkeep]; without != nil {
		r.WithoutUpkeepPerSecond, r.BytesPerEvent, r.ConsumerBytes = &without.EventsPerSecond, &without.BytesPerEvent, &without.InboxBytes
	}
	if stock := last[bench.SystemWatermill]; stock != nil {
		r.StockPerSecond = &stock.EventsPerSecond
	}
	own := last[bench.SystemMillrace]
	if own == nil {
		return r
	}
	r.EventsPerSecond, r.SizeGrowth, r.WALBytesPerEvent = &own.EventsPerSecond, &own.SizeGrowth, &own.WALBytesPerEvent
	if without := r.WithoutUpkeepPerSecond; without != nil && *without > 0 {
		r.Ratio = new(thousandths(own.EventsPerSecond / *without))
	}
	if two := last[bench.SystemTwoConsumers]; two != nil {
		r.ConsumerWALBytes = new(two.WALBytesPerEvent - own.WALBytesPerEvent)
	}
	return r
}

// trouble returns an error if a run found a fault. Watermill's faults are only reported.
func (r steadyReport) trouble() error {
	var errs []error
	for _, run := range r.Runs {
		switch name := run.Workload + ", " + run.System; {
		case run.System == bench.SystemWatermill:
		case run.Lost != 0 || run.Duplicated > 0 || run.Reordered > 0:
			errs = append(errs, fmt.Errorf("%s: effects lost, duplicated or out of order", name))
		case run.Unbalanced > 0:
			errs = append(errs, fmt.Errorf("%s: %d reconciliations found differences or failed", name, run.Unbalanced))
		case run.System == bench.SystemMillrace && !run.Flat && !run.TooShort:
			errs = append(errs, fmt.Errorf("%s is not flat: the size grew by %.0f %%, and the limit was: %s", name, 100*run.SizeGrowth, run.Limit))
		}
	}
	return errors.Join(errs...)
}

func (r steadyReport) show(t table.Writer) {
	for _, run := range r.Runs {
		state := "flat"
		switch {
		case run.TooShort:
			state = "too short to judge the size: raise --duration"
		case !run.Flat:
			state = "not flat"
		}
		t.AppendRows([]table.Row{
			{run.Workload + ", " + run.System, fmt.Sprintf("%.0f/s", run.EventsPerSecond), fmt.Sprintf("%s; limit: %s", state, run.Limit)},
			{"  size", fmt.Sprintf("%.1f MiB", run.SizeMiB), fmt.Sprintf("%+.0f %% in the last third", 100*run.SizeGrowth)},
			{"  CPU an event", fmt.Sprintf("%.0f µs", run.CPU), "PostgreSQL " + told(run.PostgresCPU, "%.0f µs") + ", Kafka " + told(run.KafkaCPU, "%.0f µs")},
			{"  WAL an event", fmt.Sprintf("%.0f B", run.WALBytesPerEvent), ""},
		})
		t.AppendSeparator()
	}
	ms := func(n int64) time.Duration { return time.Duration(n) * time.Millisecond }
	vacuum := "autovacuum"
	if r.VacuumMS > 0 {
		vacuum = fmt.Sprintf("the benchmark vacuums every %s", ms(r.VacuumMS))
	}
	t.AppendRows([]table.Row{
		{"ratio", told(r.Ratio, "%.2f"), "of the rate without upkeep, under " + r.Workload},
		{"stored event", told(r.BytesPerEvent, "%.0f B"), "with indexes, receipt and one inbox row"},
		{"further consumer", told(r.ConsumerBytes, "%.0f B"), "WAL " + told(r.ConsumerWALBytes, "%.0f B")},
		{"window", ms(r.WindowMS), fmt.Sprintf("upkeep every %s; %s", ms(r.IntervalMS), vacuum)},
	})
	benchReport{Lost: r.Lost, Duplicated: r.Duplicated, Reordered: r.Reordered}.showCounts(t, "in the handlers' tables")
}
