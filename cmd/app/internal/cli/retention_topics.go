package cli

import (
	"context"
	"errors"
	"fmt"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/retire"
	"github.com/millrace-go/millrace/internal/base/naming"
)

type forgetTopicReport struct {
	Topic      string `json:"topic"`
	Events     int64  `json:"events"`
	Unsent     int64  `json:"unsent"`
	Unconsumed int64  `json:"unconsumed"`
	DryRun     bool   `json:"dry_run"`
}

func newRetentionForgetTopic(a *app) *cobra.Command {
	var options retire.ForgetTopicConfig
	var by inbox.By
	cmd := &cobra.Command{
		Use:   "forget-topic TOPIC --reason REASON",
		Short: "Retire a topic, so that retention can delete its rows",
		Long: `Retires a topic, before or after you delete it at the broker. Reconciliation no longer misses its records, and its events
wait for no consumer. The command deletes nothing: retention deletes the rows at their usual ages. Events that are sent
to the topic later count as usual. But on PostgreSQL alone, they no longer stay while the topic has no consumer.

It refuses while an event is unsent or unconsumed. With --override, the unconsumed events are deleted too. The unsent
ones stay until you run "millrace outbox discard". The command reads the whole outbox.

Exit codes: 5 no such topic is known, 6 events are unsent or unconsumed.`,
		Args: command.ExactArgs(1),
		PreRunE: func(_ *cobra.Command, args []string) error {
			if err := naming.ValidateTopic(args[0]); err != nil {
				return command.Usage(err)
			}
			return completeBy(&by, options.DryRun)
		},
	}
	cmd.RunE = a.withRetentionOperator(func(ctx context.Context, o retire.Operator, topic string) error {
		counted, err := o.ForgetTopic(ctx, topic, options, by)
		if errors.Is(err, retire.ErrTopicInUse) {
			return fmt.Errorf("%w\nLet the relay and the consumers finish, and reconcile if another service reads the topic. To give those events up, add --override", err)
		}
		if err != nil {
			return err
		}
		report := forgetTopicReport{topic, counted.Events, counted.Unsent, counted.Unconsumed, options.DryRun}
		return a.Document(report, report.show)
	})
	cmd.Flags().BoolVar(&options.Override, "override", false, "retire the topic although events are unsent or unconsumed")
	cmd.Flags().BoolVar(&options.DryRun, "dry-run", false, "only count the events")
	auditFlags(cmd, &by)
	storeFlags(cmd)
	return cmd
}

func (r forgetTopicReport) show(t table.Writer) {
	t.AppendRows([]table.Row{{"topic " + wouldBe(r.DryRun, "retired"), r.Topic}, {"events", r.Events}, {"unsent", r.Unsent}, {"unconsumed", r.Unconsumed}})
	if r.Unsent > 0 {
		t.SetCaption("The unsent events stay until they are sent or discarded. See: millrace outbox list --topic %s", r.Topic)
	}
}
