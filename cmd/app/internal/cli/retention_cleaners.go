package cli

import (
	"context"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/retire"
)

type forgetCleanerReport struct {
	Cleaner string `json:"cleaner"`
	DryRun  bool   `json:"dry_run"`
}

func newRetentionForgetCleaner(a *app) *cobra.Command {
	var dryRun bool
	var by inbox.By
	cmd := &cobra.Command{
		Use:   "forget-cleaner NAME --reason REASON",
		Short: "Stop waiting for a retired cleaner that kept more",
		Long: `Upkeep in a service deletes nothing while another cleaner may keep more, and commands leave that cleaner's rows. Both
give its name. A cleaner counts for 35 days after its last pass. This command ends that time. Stop the cleaner first, or
it is recorded again. "millrace erase" still searches the cleaner's archive.

Exit codes: 5 no cleaner has that name.`,
		Args:    command.ExactArgs(1),
		PreRunE: func(*cobra.Command, []string) error { return completeBy(&by, dryRun) },
	}
	cmd.RunE = a.withRetentionOperator(func(ctx context.Context, o retire.Operator, args []string) error {
		if err := o.ForgetCleaner(ctx, args[0], by, dryRun); err != nil {
			return err
		}
		return a.Document(forgetCleanerReport{args[0], dryRun}, func(t table.Writer) {
			t.AppendRow(table.Row{"cleaner " + wouldBe(dryRun, "forgotten"), args[0]})
		})
	})
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only look the name up")
	auditFlags(cmd, &by)
	storeFlags(cmd)
	return cmd
}

type forgetArchiveReport struct {
	Archive string `json:"archive"`
	DryRun  bool   `json:"dry_run"`
}

func newRetentionForgetArchive(a *app) *cobra.Command {
	var dryRun bool
	var by inbox.By
	cmd := &cobra.Command{
		Use:   "forget-archive DIR --reason REASON",
		Short: "Record that an archive is gone",
		Long: `The database remembers every directory that a cleaner has archived to. "millrace erase" searches those directories, and
names the ones that this machine lacks. Run this command after you have deleted an archive on every machine. A cleaner
that still has the directory records it again.

Exit codes: 5 no such archive is recorded, 6 DIR still has archived events.`,
		Args:    command.ExactArgs(1),
		PreRunE: func(*cobra.Command, []string) error { return completeBy(&by, dryRun) },
	}
	cmd.RunE = a.withRetentionOperator(func(ctx context.Context, o retire.Operator, args []string) error {
		if err := o.ForgetArchive(ctx, args[0], by, dryRun); err != nil {
			return err
		}
		return a.Document(forgetArchiveReport{args[0], dryRun}, func(t table.Writer) {
			t.AppendRow(table.Row{"archive " + wouldBe(dryRun, "forgotten"), args[0]})
		})
	})
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only check the directory")
	auditFlags(cmd, &by)
	storeFlags(cmd)
	return cmd
}
