package cli

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/admin/findings"
	"github.com/millrace-go/millrace/internal/format/prose"
	"github.com/millrace-go/millrace/internal/offsets/uncompared"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/ledger"
)

func newReconcileReport(a *app) *cobra.Command {
	run, kind, all := "", "", false
	cmd := &cobra.Command{
		Use:   "report",
		Short: "Show what a run found",
		Long: `Shows the report of the newest run, or of --run. A table has up to 50 findings and JSON up to 1000. Use -o jsonl to get
all.

Exit codes: 0 balanced, 3 findings are open or the sums differ, 5 no such run.`,
		Args: command.NoArgs,
		RunE: a.onTables(func(ctx context.Context, db *sql.DB, c config.Config, _ []string) error {
			l, err := ledger.New(db, ledger.Config{Schema: c.Schema}, nil)
			if err != nil {
				return err
			}
			report, err := l.Report(ctx, run)
			if errors.Is(err, reconciliation.ErrNotFound) {
				return fmt.Errorf("%w\nList the runs with: millrace reconcile runs\nStart one with: millrace reconcile run", err)
			}
			if err != nil {
				return err
			}
			if a.Output == command.OutputJSONLines {
				found := false
				err := eachFinding(ctx, db, c.Schema, report.RunID, kind, func(f ledger.Finding) (bool, error) {
					if !all && f.State == reconciliation.FindingPart {
						return false, nil
					}
					found = true
					return false, a.Document(f)
				})
				if err == nil && !found && kind != "" {
					var kinds []string
					for _, f := range report.Anomalies {
						kinds = append(kinds, f.Kind)
					}
					a.Say("The run has no finding of --kind %q.%s", kind, command.DidYouMean(kind, kinds))
				}
				return errors.Join(err, unbalanced(report))
			}
			if kind != "" || all {
				return command.Usage(errors.New("--kind and --all need -o jsonl"))
			}
			return errors.Join(a.Document(report, reconcileTable{report}.show), unbalanced(report))
		}),
	}
	cmd.Flags().StringVar(&run, "run", "", "id of the run (default: the newest)")
	cmd.Flags().StringVar(&kind, "kind", "", "only findings of this kind, such as missing_in_topic")
	command.MarkFilters(cmd.Flags(), "kind")
	cmd.Flags().BoolVar(&all, "all", false, "also findings that are part of another")
	storeFlags(cmd)
	return cmd
}

func newReconcileRuns(a *app) *cobra.Command {
	limit := 0
	cmd := &cobra.Command{
		Use:   "runs",
		Short: "List the newest runs",
		Args:  command.NoArgs,
		RunE: a.onTables(func(ctx context.Context, db *sql.DB, c config.Config, _ []string) error {
			if limit < 1 || limit > reconciliation.MaxPage {
				return command.Usage(fmt.Errorf("--limit %d must be between 1 and %d", limit, reconciliation.MaxPage))
			}
			runs, err := findings.Runs(ctx, db, c.Schema, limit)
			if err != nil {
				return err
			}
			report := reconcileRuns{append([]findings.Summary{}, runs...)}
			return command.Listing(a.App, runs, report, report.show)
		}),
	}
	cmd.Flags().IntVar(&limit, "limit", 20, "maximum number of runs")
	storeFlags(cmd)
	return cmd
}

type reconcileRuns struct {
	Runs []findings.Summary `json:"runs"`
}

func (r reconcileRuns) show(t table.Writer) {
	t.AppendHeader(table.Row{"run", "state", "watermark", "balanced", "open findings", ""})
	for _, run := range r.Runs {
		balanced := "-"
		if run.Balanced != nil {
			balanced = fmt.Sprint(*run.Balanced)
		}
		t.AppendRow(table.Row{run.ID, run.State, run.Watermark.Format(time.RFC3339), balanced, run.Anomalies, run.Error})
	}
	t.AppendFooter(table.Row{fmt.Sprintf("runs: %d", len(r.Runs))})
}

// reconcileTable draws a report.
type reconcileTable struct{ ledger.Report }

// reconcileCategories are the categories in the order in which they are decided.
var reconcileCategories = []ledger.Category{
	ledger.NoIntent, ledger.KnownFailure, ledger.Consumed, ledger.PublishedPending, ledger.NotPublished, ledger.Unknown,
}

// inWords lists the states that have events, the most frequent first.
func inWords(states map[string]int64) string {
	names := slices.SortedFunc(maps.Keys(states), func(a, b string) int {
		return cmp.Or(cmp.Compare(states[b], states[a]), cmp.Compare(a, b))
	})
	var words []string
	for _, name := range names {
		if states[name] > 0 {
			words = append(words, fmt.Sprintf("%s %d", name, states[name]))
		}
	}
	return strings.Join(words, ", ")
}

// advise names the commands that close the report's open findings.
func (r reconcileTable) advise(t table.Writer) {
	// The loop runs backward, so the map keeps the first open finding of each kind.
	first := map[string]ledger.Finding{}
	for _, f := range slices.Backward(r.Anomalies) {
		if f.State != reconciliation.FindingExplained && f.Kind != reconciliation.KindPeerUnreachable {
			first[f.Kind] = f
		}
	}
	if f, found := first[reconciliation.KindMissingInTopic]; found && r.Broker == "" {
		t.SetCaption("Send events that are %s with: millrace reconcile repair --dry-run", f.Kind)
	}
	if f, found := first[reconciliation.KindBehindLog]; found {
		t.SetCaption("Deliver events that are %s with: millrace reconcile refill --consumer %s --topic %s --dry-run",
			f.Kind, f.Consumer, f.Topic)
	}
	if f, found := first[reconciliation.KindNotReceived]; found {
		t.SetCaption("Deliver events that are %s with: millrace reconcile refill --not-received --consumer %s --topic %s --dry-run",
			f.Kind, f.Consumer, f.Topic)
	}
	if len(first) > 0 {
		t.SetCaption("Accept a finding with: millrace reconcile explain KIND SUBJECT --reason REASON")
	}
}

// expired reports whether a consumer lacks the inbox row of an event that has expired from its topic.
func (r reconcileTable) expired() bool {
	return slices.ContainsFunc(r.Consumers, func(c ledger.ConsumerReport) bool { return c.States[reconciliation.StateExpired] > 0 })
}

func inputRow(i ledger.InputReport) table.Row {
	words := inWords(map[string]int64{
		"passed": i.Passed, "reset": i.Reset,
		reconciliation.StateAwaiting: i.Awaiting, reconciliation.StateDead: i.Dead, reconciliation.StateParked: i.Parked, reconciliation.StateBlocked: i.Blocked,
	})
	if !i.Checked {
		words = strings.TrimSpace(words + " (not compared with the topic: no stored offsets, or no privilege to read it)")
	}
	return table.Row{i.Consumer + " reads " + i.Topic, i.Passed + i.Awaiting, words}
}

func notComparedRow(c ledger.NotComparedReport) table.Row {
	name, why := c.Consumer+" reads "+c.Topic, "not compared with the topic: no stored offsets"
	switch {
	case c.BehindCommit == nil:
		return table.Row{name, "", why + ", and its group's commit is unknown. See: millrace doctor"}
	case *c.BehindCommit == 0:
		return table.Row{name, "", why}
	}
	return table.Row{name, *c.BehindCommit, fmt.Sprintf("%s. Warning: %s behind the group's commit. %s",
		why, prose.Count(*c.BehindCommit, "awaited event"), uncompared.Advice)}
}

// shownFindings limits the number of findings in a table.
const shownFindings = 50

func (r reconcileTable) show(t table.Writer) {
	t.AppendRows([]table.Row{
		{"run", r.RunID, r.State}, {"watermark", r.Watermark.Time.Format(time.RFC3339Nano), ""}, {"operations", r.Operations, ""},
	})
	for _, c := range reconcileCategories {
		t.AppendRow(table.Row{"  " + string(c), r.Categories[c], ""})
	}
	t.AppendRow(table.Row{"sum", r.Sum, inWords(r.States)})
	for _, c := range r.Consumers {
		t.AppendRow(table.Row{"consumer " + c.Name, c.Events, inWords(c.States)})
	}
	for _, c := range r.NotCompared {
		t.AppendRow(notComparedRow(c))
	}
	for _, s := range r.Skips {
		t.AppendRow(table.Row{"skipped by " + s.Consumer, s.Events, fmt.Sprintf("type %q of %s has a route now: use reconcile refill --skipped, or inbox dismiss", s.Type, s.Topic)})
	}
	for _, input := range r.Inputs {
		t.AppendRow(inputRow(input))
	}
	for _, p := range r.Peers {
		if p.SameAs != "" {
			t.AppendRow(table.Row{"peer " + p.Name, "", "ignored: it is the same as " + p.SameAs})
		}
	}
	if n := r.States[reconciliation.StateOffsetCommitted]; n > 0 {
		t.AppendRow(table.Row{reconciliation.StateOffsetCommitted, n, "weaker evidence: a reader's offset does not show that it has handled them"})
	}
	if n := r.States[reconciliation.StateCompacted]; n > 0 {
		t.AppendRow(table.Row{reconciliation.StateCompacted, n, "not awaited: the consumer has finished a later event of their key"})
	}
	if n := r.States[reconciliation.StateNoConsumer]; n > 0 {
		t.AppendRow(table.Row{reconciliation.StateNoConsumer, n, "published to a topic that no known consumer reads, which is normal for a .dlq topic"})
	}
	if r.expired() {
		t.AppendRow(table.Row{"expired", "", "Kafka deleted these events: use reconcile refill, or retention forget --topic if the consumer was added or renamed since"})
	}
	for _, o := range r.OpenTransactions {
		t.AppendRow(table.Row{"open transaction", o.ID, fmt.Sprintf("%s old, process %d %s", age(o.AgeMS), o.PID, o.Application)})
	}
	if o := r.Objective; r.State == reconciliation.RunDone {
		t.AppendRow(table.Row{"published in time", fmt.Sprintf("%.4f", o.Ratio), fmt.Sprintf("of %d, promised %g within %s", o.Published, o.Target, age(o.WithinMS))})
	}
	if r.Incremental && r.State == reconciliation.RunDone {
		t.AppendRow(table.Row{"events read", r.EventsRead, fmt.Sprintf("the past is read again in %d runs, %s", r.SliceRuns, age(int64(r.SliceSeconds*1000)))})
	}
	if r.Repaired > 0 {
		t.AppendRow(table.Row{"findings repaired", r.Repaired, "since the previous run"})
	}
	if r.Expired > 0 {
		t.AppendRow(table.Row{"findings expired", r.Expired, reconciliation.KindExtraInTopic + " whose record is gone"})
	}
	r.advise(t)
	t.AppendSeparator()
	for n, f := range r.Anomalies {
		if n == shownFindings {
			t.AppendRow(table.Row{"...", "", `"millrace reconcile report -o jsonl" has all`})
			break
		}
		state := ""
		if f.State == reconciliation.FindingExplained {
			state = " (explained)"
		}
		t.AppendRow(table.Row{f.Kind + state, f.Subject, f.Detail})
	}
	t.AppendFooter(table.Row{fmt.Sprintf("balanced: %t", r.Balanced), fmt.Sprintf("%d open findings", r.AnomaliesTotal), r.Error})
}
