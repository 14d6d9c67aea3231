package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/internal/admin/findings"
	"github.com/millrace-go/millrace/internal/format/usertext"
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
		f       command.Confirmation
		request findings.ExplainRequest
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
				request.Kind = usertext.Word(args[0])
			}
			switch {
			case request.Kind == "" && request.Topic == "":
				return command.Usage(fmt.Errorf("give a kind of finding, or --topic. Use:\n  %s", cmd.UseLine()))
			case len(args) == 2 && request.Topic != "":
				return command.Usage(errors.New("give either a subject or --topic"))
			case len(args) == 2 && args[1] == "":
				return command.Usage(errors.New("the subject is empty"))
			}
			if err := f.Check(cmd, len(args) == 2, "explains all open findings that match"); err != nil {
				return err
			}
			request.DryRun = f.DryRun
			if f.DryRun {
				return nil
			}
			return checkBy(request.By)
		},
		RunE: a.onLedgerStore(func(ctx context.Context, l findings.Store, args []string) (err error) {
			if len(args) == 2 {
				request.Subject = args[1]
				a.IDsToChange = args[1:] // most subjects are event ids
			}
			report := explainReport{Kind: request.Kind, Subject: request.Subject, Topic: request.Topic, DryRun: f.DryRun}
			var confirm string
			if report.Findings, confirm, err = findings.Explain(ctx, l, request, f.Given()); err != nil {
				return err
			}
			report.Offer = f.Offer(confirm)
			return a.Document(report, report.show, report.Hint)
		}),
	}
	cmd.Flags().StringVar(&request.Topic, "topic", "", "select the open findings about this topic")
	f.Define(cmd, "findings")
	auditFlags(cmd, &request.By)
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
