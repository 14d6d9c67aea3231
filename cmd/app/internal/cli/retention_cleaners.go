package cli

import (
	"context"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/retire"
)

func newRetentionForgetCleaner(a *app) *cobra.Command {
	return forgetting(a, "cleaner", "only look the name up", retire.Operator.ForgetCleaner, &cobra.Command{
		Use:   "forget-cleaner NAME --reason REASON",
		Short: "Stop waiting for a retired cleaner that kept more",
		Long: `Upkeep in a service deletes nothing while another cleaner may keep more, and commands leave that cleaner's rows. Both
give its name. A cleaner counts for 35 days after its last pass. This command ends that time. Stop the cleaner first, or
it is recorded again. "millrace erase" still searches the cleaner's archive.

Exit codes: 5 no cleaner has that name.`,
	})
}

func newRetentionForgetArchive(a *app) *cobra.Command {
	return forgetting(a, "archive", "only check the directory", retire.Operator.ForgetArchive, &cobra.Command{
		Use:   "forget-archive DIR --reason REASON",
		Short: "Record that an archive is gone",
		Long: `The database remembers every directory that a cleaner has archived to. "millrace erase" searches those directories, and
names the ones that this machine lacks. Run this command after you have deleted an archive on every machine. A cleaner
that still has the directory records it again.

Exit codes: 5 no such archive is recorded, 6 DIR still has archived events.`,
	})
}

// forgetting gives cmd its flags, and makes it pass its one argument to forget. In JSON, that argument has the field name what.
func forgetting(a *app, what, dryRunHelp string, forget func(retire.Operator, context.Context, string, inbox.By, bool) error, cmd *cobra.Command) *cobra.Command {
	var dryRun bool
	var by inbox.By
	cmd.Args = command.ExactArgs(1)
	cmd.PreRunE = func(*cobra.Command, []string) error { return completeBy(&by, dryRun) }
	cmd.RunE = a.withRetentionOperator(func(ctx context.Context, o retire.Operator, name string) error {
		if err := forget(o, ctx, name, by, dryRun); err != nil {
			return err
		}
		return a.Document(map[string]any{what: name, "dry_run": dryRun}, func(t table.Writer) {
			t.AppendRow(table.Row{what + " " + wouldBe(dryRun, "forgotten"), name})
		})
	})
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, dryRunHelp)
	auditFlags(cmd, &by)
	storeFlags(cmd)
	return cmd
}
