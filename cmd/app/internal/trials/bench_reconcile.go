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

const upkeepCostNote = `

PostgreSQL's CPU includes the events that are written meanwhile, so add --rate 1 to see the cost of upkeep alone.
It is known only on Linux, and only if the benchmark starts the server.`

// reconcileBenchReport holds the cost of a reconciliation.
type reconcileBenchReport struct {
	benchReport
	SecondsPerMillion float64  `json:"seconds_per_million"`
	Operations        int64    `json:"operations"`
	Sum               int64    `json:"sum"`
	Balanced          bool     `json:"balanced"`
	Findings          int64    `json:"findings"`
	WrittenMeanwhile  int      `json:"written_meanwhile"`
	PostgresCPU       *float64 `json:"postgres_cpu_us_per_event"`
}

func newBenchReconcile(a *app) *cobra.Command {
	var rate float64
	cmd := &cobra.Command{
		Use:   "reconcile",
		Short: "Measure a reconciliation while writers write",
		Long: `Writes and relays --events operations, and inserts the consumer's results directly. It then measures "millrace run
--roles reconcile" with a source, a target and a consumer. Meanwhile --rate events a second are written, sent and
handled. There is one aggregate for ten events, and at least 1,000. --events is rounded up to a multiple of the
aggregates.

seconds and events_per_second describe the reconciliation, and rss_mb and cpu_seconds its process. The fields for limit
and latency are null. lost, duplicated and reordered are counted from the topic.

Exit code 3: the run does not balance.` + upkeepCostNote + benchKafkaNote,
	}
	a.benchCommand(cmd, benchmark{
		kafka: true, events: 100_000,
		check: func() error { return checkRate(rate) },
		measure: func(ctx context.Context, config bench.Config, s *command.Services) (report, error) {
			config.Rate = rate
			config.PostgresPID, _ = serverIDs(s)()
			found, err := bench.Reconcile(ctx, config)
			return reconcileBenchReport{
				benchReport:       newBenchReport(found.Figures, s),
				SecondsPerMillion: thousandths(1e6 * found.Seconds / max(float64(found.Operations), 1)),
				Operations:        found.Operations, Sum: found.Sum, Balanced: found.Balanced, Findings: found.Findings,
				WrittenMeanwhile: found.Meanwhile, PostgresCPU: microsecondsEach(found.PostgresSeconds, found.Events),
			}, err
		},
	})
	cmd.Flags().Float64Var(&rate, "rate", 300, "events a second that are written meanwhile")
	return cmd
}

func microsecondsEach(seconds *float64, events int) *float64 {
	return rounded(seconds, func(s float64) float64 { return tenths(s * 1e6 / float64(max(events, 1))) })
}

func checkRate(rate float64) error {
	if rate >= 1 && !math.IsInf(rate, 0) { // not NaN either
		return nil
	}
	return fmt.Errorf("--rate %v must be at least 1", rate)
}

// trouble returns an error if the run found a fault.
func (r reconcileBenchReport) trouble() error {
	if !r.Balanced {
		return fmt.Errorf("the run does not balance: %d findings", r.Findings)
	}
	return r.benchReport.trouble()
}

func (r reconcileBenchReport) show(t table.Writer) {
	balanced := "balanced"
	if !r.Balanced {
		balanced = "not balanced"
	}
	t.AppendRows([]table.Row{
		{"operations", r.Operations, fmt.Sprintf("%d before, %d written meanwhile, some of them behind the watermark", r.Events, r.WrittenMeanwhile)},
		{"seconds", r.Seconds, fmt.Sprintf("%.1f s per million", r.SecondsPerMillion)},
		{"memory", told(r.RSSMiB, "%.1f MiB"), "largest resident set of the reconciling process"},
		{"CPU", told(r.CPUSeconds, "%.2f s"), "of the reconciling process"},
		{"PostgreSQL's CPU", told(r.PostgresCPU, "%.1f µs"), "for each event"},
		{"sum", r.Sum, balanced},
		{"findings", command.Verdict(int(r.Findings)), ""},
	})
	r.showCounts(t, "read back")
}

const maxBenchRounds = 10

// retentionBenchReport begins with the handlers' latencies while cleaners run. Its ratio is their p99 divided by the p99 before.
type retentionBenchReport struct {
	benchReport
	BaselineP99    float64          `json:"baseline_p99_ms"`
	Deadlocks      int64            `json:"deadlocks"`
	WronglyDeleted int              `json:"wrongly_deleted"`
	PostgresCPU    *float64         `json:"postgres_cpu_us_per_event"`
	Rounds         []retentionRound `json:"rounds"`
}

type retentionRound struct {
	Seconds     float64          `json:"seconds"`
	BaselineP99 float64          `json:"baseline_p99_ms"`
	P99         float64          `json:"p99_ms"`
	Handled     int              `json:"handled"`
	Tables      []retentionTable `json:"tables"`
}

// retentionTable is how large a table and its indexes are before and after a cleaning.
type retentionTable struct {
	Table           string  `json:"table"`
	FilledMiB       float64 `json:"filled_mb"`
	FilledIndexMiB  float64 `json:"filled_index_mb"`
	CleanedMiB      float64 `json:"cleaned_mb"`
	CleanedIndexMiB float64 `json:"cleaned_index_mb"`
}

func newBenchRetention(a *app) *cobra.Command {
	var (
		rounds   int
		rate     float64
		baseline time.Duration
	)
	cmd := &cobra.Command{
		Use:   "retention",
		Short: "Measure handlers and tables while retention runs",
		Long: `Each round writes, relays and reconciles --rows events that are at least 15 days old, rounded up to thousands. 300
events must stay, because they are scheduled, unconsumed or unreconciled. Handlers then get --rate events a second:
first alone for --baseline, then while three retention processes delete the old events.

p50_ms and p99_ms run from delivery to commit during the deletion. ratio compares that p99 with the baseline.
events_per_second, rss_mb and cpu_seconds describe the cleaners. Sizes are measured before the deletion and after
autovacuum. Compare rounds only if --rows far exceeds the live events, which the next round also deletes.

Exit code 3: a row was deleted wrongly, or a deadlock occurred.` + upkeepCostNote + benchKafkaNote,
	}
	a.benchCommand(cmd, benchmark{
		kafka: true, events: 100_000, count: "rows",
		check: func() error {
			switch {
			case rounds < 1 || rounds > maxBenchRounds:
				return fmt.Errorf("--rounds %v must be between 1 and %d", rounds, maxBenchRounds)
			case baseline < time.Second:
				return fmt.Errorf("--baseline %v must be at least 1s", baseline)
			}
			return checkRate(rate)
		},
		measure: func(ctx context.Context, config bench.Config, s *command.Services) (report, error) {
			config.Rounds, config.Rate, config.Baseline = rounds, rate, baseline
			config.PostgresPID, _ = serverIDs(s)()
			done, err := bench.Retain(ctx, config)
			return newRetentionBenchReport(done, s), err
		},
	})
	cmd.Flags().IntVar(&rounds, "rounds", 3, "how often the tables are filled and cleaned")
	cmd.Flags().Float64Var(&rate, "rate", 300, "events a second that are written and handled meanwhile")
	cmd.Flags().DurationVar(&baseline, "baseline", 15*time.Second, "time to measure handlers before retention starts")
	return cmd
}

func newRetentionBenchReport(done bench.Retained, s *command.Services) retentionBenchReport {
	r := retentionBenchReport{
		benchReport: newBenchReport(done.Figures, s),
		BaselineP99: thousandths(done.BaselineP99), Deadlocks: done.Deadlocks, WronglyDeleted: done.WronglyDeleted,
		PostgresCPU: microsecondsEach(done.PostgresSeconds, done.Events),
	}
	if r.P99 != nil && r.BaselineP99 > 0 {
		ratio := thousandths(*r.P99 / r.BaselineP99)
		r.Ratio = &ratio
	}
	mib := func(bytes int64) float64 { return tenths(float64(bytes) / (1 << 20)) }
	for _, round := range done.Rounds {
		shown := retentionRound{
			Seconds: thousandths(round.Seconds), BaselineP99: thousandths(round.BaselineP99), P99: thousandths(round.P99), Handled: round.Handled,
		}
		for n, filled := range round.Filled {
			cleaned := round.Cleaned[n]
			shown.Tables = append(shown.Tables, retentionTable{
				filled.Table, mib(filled.Bytes), mib(filled.IndexSize), mib(cleaned.Bytes), mib(cleaned.IndexSize),
			})
		}
		r.Rounds = append(r.Rounds, shown)
	}
	return r
}

// trouble returns an error if the run found a fault.
func (r retentionBenchReport) trouble() error {
	switch {
	case r.WronglyDeleted != 0:
		return errors.New("rows deleted that have to stay")
	case r.Deadlocks > 0:
		return errors.New("deadlocks")
	}
	return r.benchReport.trouble()
}

func (r retentionBenchReport) show(t table.Writer) {
	t.AppendRows([]table.Row{
		{"old events", r.Events, fmt.Sprintf("in %d rounds", len(r.Rounds))},
		{"events/s", math.Round(r.EventsPerSecond), fmt.Sprintf("deleted, with receipts and inbox rows, in %.1f s", r.Seconds)},
		{"p50, p99", told(r.P50, "%.1f") + ", " + told(r.P99, "%.1f ms"), "of handlers, from delivery to commit, while cleaners work"},
		{"ratio", told(r.Ratio, "%.2f"), fmt.Sprintf("to a p99 of %.1f ms before", r.BaselineP99)},
		{"memory", told(r.RSSMiB, "%.1f MiB"), "largest resident set of a cleaner"},
		{"CPU", told(r.CPUSeconds, "%.2f s"), "of the cleaners"},
		{"PostgreSQL's CPU", told(r.PostgresCPU, "%.1f µs"), "for each old event, without the later autovacuum"},
		{"deadlocks", command.Verdict(int(r.Deadlocks)), ""},
		{"wrongly deleted", command.Verdict(r.WronglyDeleted), ""},
	})
	for n, round := range r.Rounds {
		t.AppendSeparator()
		for _, size := range round.Tables {
			t.AppendRow(table.Row{
				fmt.Sprintf("round %d, %s", n+1, size.Table), fmt.Sprintf("%.1f + %.1f MiB", size.FilledMiB, size.FilledIndexMiB),
				fmt.Sprintf("table and indexes; cleaned %.1f + %.1f MiB", size.CleanedMiB, size.CleanedIndexMiB),
			})
		}
	}
	r.showCounts(t, "read back")
}
