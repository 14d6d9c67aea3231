package trials

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"math"
	"os"
	"path/filepath"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/cmd/app/internal/trials/bench"
	"github.com/millrace-go/millrace/config"
)

// benchNote is the part of the help that every measurement has.
const benchNote = `

The benchmark removes its database and topics afterwards. Compare ratios within one run, because a machine's speed
varies.`

const benchKafkaNote = benchNote + `
Without --kafka-brokers, it starts Apache Kafka. The embedded broker is a fake, so its figures mean nothing.`

func newBench(a *app) *cobra.Command {
	return command.Group("bench", "Measure speed on your own hardware", newBenchWrite(a), newBenchRelay(a), newBenchHotKey(a), newBenchLatency(a), newBenchConsume(a),
		newBenchReconcile(a), newBenchRetention(a), newBenchSteady(a), newBenchEveryday(a))
}

// benchmark is a command that measures.
type benchmark struct {
	events  int    // the default number of events; 0 = the benchmark has no such flag
	count   string // the flag that says how many, by default "events"
	kafka   bool   // the benchmark needs Kafka
	payload bool   // the benchmark has the flag --payload-bytes
	check   func() error
	measure func(ctx context.Context, config bench.Config, s *command.Services) (report, error)
}

// report is the result of a measurement.
type report interface {
	show(t table.Writer)
	trouble() error
}

// benchCommand adds the common flags and the RunE function of a benchmark to cmd.
func (a *app) benchCommand(cmd *cobra.Command, b benchmark) *cobra.Command {
	var events int
	payloadBytes := bench.DefaultPayloadBytes
	count := cmp.Or(b.count, "events")
	cmd.Args = command.NoArgs
	cmd.RunE = a.Run(func(cmd *cobra.Command, _ []string) error {
		if b.events > 0 && events < 1 {
			return command.Usage(fmt.Errorf("--%s %d must be at least 1", count, events))
		}
		if payloadBytes < bench.MinPayloadBytes || payloadBytes > bench.MaxPayloadBytes {
			return command.Usage(fmt.Errorf("--payload-bytes %d must be between %d and %d", payloadBytes, bench.MinPayloadBytes, bench.MaxPayloadBytes))
		}
		if b.check != nil {
			if err := b.check(); err != nil {
				return command.Usage(err)
			}
		}
		a.Resume = "Run it again. It starts from the beginning."
		n := command.Need{Postgres: true, Kafka: b.kafka, Start: true}
		return a.WithDatabase(cmd, n, func(ctx context.Context, db *sql.DB, c config.Config, s *command.Services) error {
			return a.bench(ctx, db, c, s, events, payloadBytes, b)
		})
	})
	if b.events > 0 {
		cmd.Flags().IntVar(&events, count, b.events, "number of "+count)
	}
	if b.payload {
		cmd.Flags().IntVar(&payloadBytes, "payload-bytes", payloadBytes,
			fmt.Sprintf("size of each payload, JSON with random text; %d to %d", bench.MinPayloadBytes, bench.MaxPayloadBytes))
	}
	command.OutputFlags(cmd)
	command.SettingsFlags(cmd)
	command.LogFlags(cmd)
	cmd.Flags().String("database-url", "", "PostgreSQL to use (MILLRACE_DATABASE_URL); a database is made there and dropped")
	if b.kafka {
		command.KafkaFlags(cmd, "real")
	}
	command.OwnStateFlags(cmd)
	return cmd
}

func (a *app) bench(ctx context.Context, db *sql.DB, c config.Config, s *command.Services, events, payloadBytes int, b benchmark) (err error) {
	log, err := a.logFile("bench.log")
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, log.Close()) }()
	bar := a.Progress()
	config := bench.Config{
		DatabaseURL: c.DatabaseURL, DB: db, Events: events, PayloadBytes: payloadBytes,
		Environment: a.relayEnvironment(c), RelayLog: log, Progress: bar.At,
	}
	if b.kafka {
		if config.Brokers, err = command.CheckedConnection(ctx, c.Kafka); err != nil {
			return err
		}
	}
	r, err := b.measure(ctx, config, s)
	bar.Finish()
	if err != nil {
		return fmt.Errorf("%w (see the log %s)", err, log.Name())
	}
	if err := a.Document(r, r.show); err != nil {
		return err
	}
	if err := r.trouble(); err != nil {
		return fmt.Errorf("bench: %w: %w", command.ErrTrouble, err)
	}
	return nil
}

// logFile opens an empty file in the state directory, replacing earlier content.
func (a *app) logFile(name string) (*os.File, error) {
	if err := command.MakeStateDir(a.StateDir); err != nil {
		return nil, err
	}
	path := filepath.Join(a.StateDir, name)
	return os.OpenFile(path, os.O_CREATE|os.O_TRUNC|os.O_WRONLY|os.O_APPEND, 0o600) //nolint:gosec // the operator names the directory
}

// benchReport holds the measured figures. Scripts rely on the field names. A figure that a command does not measure is null.
type benchReport struct {
	Services             demoServices `json:"services"`
	Events               int          `json:"events"`
	Seconds              float64      `json:"seconds"`
	EventsPerSecond      float64      `json:"events_per_second"`
	LimitPerSecond       *float64     `json:"limit_per_second"`
	Ratio                *float64     `json:"ratio"`
	P50                  *float64     `json:"p50_ms"`
	P99                  *float64     `json:"p99_ms"`
	RSSMiB               *float64     `json:"rss_mb"`
	CPUSeconds           *float64     `json:"cpu_seconds"`
	IdleQueriesPerSecond *float64     `json:"idle_queries_per_second"`
	Lost                 int          `json:"lost"`
	Duplicated           int          `json:"duplicated"`
	Reordered            int          `json:"reordered"`
}

func newBenchReport(f bench.Figures, s *command.Services) benchReport {
	r := benchReport{
		Services: demoServices{Postgres: s.PostgresSource, Kafka: s.KafkaSource},
		Events:   f.Events, Seconds: thousandths(f.Seconds), EventsPerSecond: math.Round(f.EventsPerSecond),
		LimitPerSecond: rounded(f.LimitPerSecond, math.Round),
		P50:            rounded(f.P50Milliseconds, thousandths), P99: rounded(f.P99Milliseconds, thousandths),
		RSSMiB: rounded(f.RSSMiB, tenths), CPUSeconds: rounded(f.CPUSeconds, thousandths),
		IdleQueriesPerSecond: rounded(f.IdleQueriesPerSecond, tenths),
		Lost:                 f.Lost, Duplicated: f.Duplicated, Reordered: f.Reordered,
	}
	if f.EventsPerSecond < 100 {
		r.EventsPerSecond = tenths(f.EventsPerSecond)
	}
	if limit := f.LimitPerSecond; limit != nil && *limit > 0 {
		ratio := thousandths(f.EventsPerSecond / *limit)
		r.Ratio = &ratio
	}
	return r
}

// relayReport adds the figures of the benchmarks that run a relay.
type relayReport struct {
	benchReport
	PayloadBytes int              `json:"payload_bytes"`
	CPUPerEvent  *float64         `json:"relay_cpu_us_per_event"`
	DeadTuples   int64            `json:"dead_tuples"`
	Sustained    *sustainedReport `json:"sustained,omitempty"`

	tuples      bench.Tuples
	what, limit string // in words
}

// sustainedReport says how well the relay kept up with the writers.
type sustainedReport struct {
	AskedPerSecond   float64 `json:"asked_per_second"`
	WrittenPerSecond float64 `json:"written_per_second"`
	MaxBacklog       int     `json:"max_backlog"`
	FinalBacklog     int     `json:"final_backlog"`
	Flat             bool    `json:"flat"`
}

// newRelayReport returns a report. The labels what and limit name the load and the figure that it is compared with.
func newRelayReport(f bench.Figures, config bench.Config, s *command.Services, what, limit string) relayReport {
	r := relayReport{
		benchReport:  newBenchReport(f, s),
		PayloadBytes: config.PayloadBytes,
		DeadTuples:   f.DeadTuples.Outbox + f.DeadTuples.Receipt, tuples: f.DeadTuples, what: what, limit: limit,
	}
	if cpu := f.CPUSeconds; cpu != nil && f.Events > 0 {
		each := tenths(1e6 * *cpu / float64(f.Events))
		r.CPUPerEvent = &each
	}
	return r
}

// trouble returns an error if the run found a fault.
func (r benchReport) trouble() error {
	if r.Lost > 0 || r.Reordered > 0 {
		return errors.New("events lost or out of order")
	}
	return nil
}

func (r relayReport) trouble() error {
	if err := r.benchReport.trouble(); err != nil || r.Sustained == nil || r.Sustained.Flat {
		return err
	}
	return errors.New("the backlog grows")
}

func (r relayReport) show(t table.Writer) {
	t.AppendRows([]table.Row{
		{"events", r.Events, fmt.Sprintf("%d bytes of JSON, %s", r.PayloadBytes, r.what)},
		{"events/s", r.EventsPerSecond, fmt.Sprintf("from first to last append, in %.3f s", r.Seconds)},
	})
	if r.LimitPerSecond != nil {
		t.AppendRows([]table.Row{{"limit/s", *r.LimitPerSecond, r.limit}, {"ratio", told(r.Ratio, "%.3f"), ""}})
	}
	if s := r.Sustained; s != nil {
		state := "flat"
		if !s.Flat {
			state = "growing"
		}
		t.AppendRows([]table.Row{
			{"written/s", math.Round(s.WrittenPerSecond), fmt.Sprintf("by %d connections, one event a transaction, %.0f asked for", bench.Writers, s.AskedPerSecond)},
			{"backlog", state, fmt.Sprintf("%d events at most, %d when the writers stopped", s.MaxBacklog, s.FinalBacklog)},
		})
	}
	ofCPU := "of the relay process"
	if r.CPUPerEvent != nil {
		ofCPU += fmt.Sprintf(", %.0f µs an event", *r.CPUPerEvent)
	}
	t.AppendRows([]table.Row{
		{"p50, p99", told(r.P50, "%.1f") + ", " + told(r.P99, "%.1f ms"), "from commit to a consumer, few at a time"},
		{"memory", told(r.RSSMiB, "%.1f MiB"), "largest resident set of the relay process"},
		{"CPU", told(r.CPUSeconds, "%.2f s"), ofCPU},
		{"idle queries/s", told(r.IdleQueriesPerSecond, "%.1f"), ""},
		{"dead tuples", r.DeadTuples, fmt.Sprintf("%d in outbox, %d in outbox_receipt_batch", r.tuples.Outbox, r.tuples.Receipt)},
	})
	r.showCounts(t, "read back")
}

func (r benchReport) showCounts(t table.Writer, how string) {
	t.AppendSeparator()
	t.AppendRows([]table.Row{{"lost", command.Verdict(r.Lost), how}, {"duplicated", r.Duplicated, ""}, {"out of order", command.Verdict(r.Reordered), ""}})
}

func told(x *float64, format string) string {
	if x == nil {
		return "unknown"
	}
	return fmt.Sprintf(format, *x)
}

func rounded(x *float64, round func(float64) float64) *float64 {
	if x == nil {
		return nil
	}
	y := round(*x)
	return &y
}

func tenths(x float64) float64 { return math.Round(10*x) / 10 }

func thousandths(x float64) float64 { return math.Round(1000*x) / 1000 }
