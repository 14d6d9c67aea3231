package cli

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/format/usertext"
	"github.com/millrace-go/millrace/ledger"
)

type explainReport struct {
	Kind     string `json:"kind"`
	Subject  string `json:"subject"`
	Topic    string `json:"topic,omitempty"`
	Findings int64  `json:"findings"`
	DryRun   bool   `json:"dry_run"`
	command.Offer
}

func newReconcileExplain(a *app) *cobra.Command {
	var (
		f      command.Confirmation
		by     inbox.By
		report explainReport
	)
	cmd := &cobra.Command{
		Use:   "explain [KIND [SUBJECT]] --reason REASON",
		Short: "Accept findings, in this run and in later runs",
		Long: `Accepts findings that are intended or beyond repair. They no longer count as open, so retention may delete their events.

Name one finding by its kind and subject. Or select all open findings of a kind, of a topic, or of both: see them with
--dry-run, then add its --confirm, or use --yes. A finding that appears later is not covered.

  millrace reconcile explain missing_in_topic order-17-v3 --reason "the order was a test"
  millrace reconcile explain extra_in_topic --topic orders --dry-run

Exit codes: 5 no such finding, 6 the selection differs.`,
		Args: func(cmd *cobra.Command, args []string) error {
			if len(args) > 2 {
				return command.ExactArgs(2)(cmd, args)
			}
			return nil
		},
		PreRunE: func(cmd *cobra.Command, args []string) error {
			if len(args) > 0 {
				report.Kind = usertext.Word(args[0])
			}
			switch {
			case report.Kind == "" && report.Topic == "":
				return command.Usage(fmt.Errorf("give a kind of finding, or --topic. Use:\n  %s", cmd.UseLine()))
			case len(args) == 2 && report.Topic != "":
				return command.Usage(errors.New("give either a subject or --topic"))
			case len(args) == 2 && args[1] == "":
				return command.Usage(errors.New("the subject is empty"))
			}
			if err := f.Check(cmd, len(args) == 2, "explains all open findings that match"); err != nil || f.DryRun {
				return err
			}
			return checkBy(by)
		},
		RunE: a.onTables(func(ctx context.Context, db *sql.DB, c config.Config, args []string) error {
			client, err := command.Admin(db, c, ledger.Config{}, nil)
			if err != nil {
				return err
			}
			change := client.ExplainAll(report.Kind, report.Topic)
			if len(args) == 2 {
				report.Subject, change = args[1], client.Explain(report.Kind, args[1])
				a.IDsToChange = args[1:] // most subjects are event ids
			}
			p, err := command.Carry(ctx, a.App, f, change, by)
			if err != nil {
				return err
			}
			report.Findings, report.DryRun, report.Offer = p.Report, f.DryRun, f.Offer(p.Confirm)
			return a.Document(report, report.show, report.Hint)
		}),
	}
	cmd.Flags().StringVar(&report.Topic, "topic", "", "select the open findings about this topic")
	f.Define(cmd, "findings")
	auditFlags(cmd, &by)
	storeFlags(cmd)
	return cmd
}

func (r explainReport) show(t table.Writer) {
	done := wouldBe(r.DryRun, "explained")
	if r.Subject != "" {
		t.AppendRow(table.Row{done, r.Kind, r.Subject})
		return
	}
	t.AppendRow(table.Row{done, r.Findings, cmp.Or(r.Kind, "every kind"), cmp.Or(r.Topic, "every topic")})
}
