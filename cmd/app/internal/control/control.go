// Package control has the commands that halt or hand over work and show who did: consumer, jobs, timers, calls, carrier, broker and audit.
package control

import (
	"cmp"
	"context"
	"database/sql"
	"errors"

	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/admin"
	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/ledger"
)

// Commands holds what these commands share with the other commands for operators.
type Commands struct {
	*command.App
	// Actor is the default of --actor.
	Actor string
	// WarnIfUnknown warns of a name that may be misspelt.
	WarnIfUnknown func(ctx context.Context, db *sql.DB, schema, kind, name string)

	since int64 // see command.Need
}

// New returns the commands.
func (c Commands) New() []*cobra.Command {
	return []*cobra.Command{c.newConsumer(), c.newJobs(), c.newTimers(), c.newCalls(), c.newAudit(), c.newCarrier(), c.newBroker()}
}

// onDatabase completes a command that needs only the database.
func (c Commands) onDatabase(cmd *cobra.Command, f func(ctx context.Context, db *sql.DB, schema string, args []string) error) *cobra.Command {
	return c.withSettings(cmd, func(ctx context.Context, db *sql.DB, settings config.Config, args []string) error {
		return f(ctx, db, settings.Schema, args)
	})
}

// onAdmin is onDatabase for a command that needs the operator's client.
func (c Commands) onAdmin(cmd *cobra.Command, f func(ctx context.Context, client *admin.Client, args []string) error) *cobra.Command {
	return c.withSettings(cmd, func(ctx context.Context, db *sql.DB, settings config.Config, args []string) error {
		peers := command.OpenPeers(settings) // a cancelled refill may be a peer's
		defer peers.Close()
		client, err := command.Admin(db, settings, ledger.Config{Peers: peers.Ledger()}, nil)
		if err != nil {
			return err
		}
		return f(ctx, client, args)
	})
}

// withSettings is onDatabase for a command that needs more settings than the schema.
func (c Commands) withSettings(cmd *cobra.Command, f func(ctx context.Context, db *sql.DB, settings config.Config, args []string) error) *cobra.Command {
	cmd.RunE = c.Run(func(cmd *cobra.Command, args []string) error {
		c.Resume = "Run the command again."
		return c.WithDatabase(cmd, command.Need{Postgres: true, Tables: true, Since: c.since}, func(ctx context.Context, db *sql.DB, settings config.Config, _ *command.Services) error {
			return f(ctx, db, settings, args)
		})
	})
	command.OutputFlags(cmd)
	command.DatabaseFlags(cmd)
	command.StateFlags(cmd)
	return cmd
}

// changeFlags are the flags of a change. The reason is optional, so that nothing stands between an operator and a stop.
type changeFlags struct {
	by                   *inbox.By
	command.Confirmation // only --dry-run
}

func (c Commands) defineChange(cmd *cobra.Command) *changeFlags {
	f := &changeFlags{by: c.defineAuthor(cmd, noReason)}
	cmd.Flags().BoolVar(&f.DryRun, "dry-run", false, "check the change, but do not make it")
	return f
}

const noReason = "no reason given"

// defineAuthor adds --actor and --reason. Without a default reason, the operator must give one.
func (c Commands) defineAuthor(cmd *cobra.Command, defaultReason string) *inbox.By {
	by := &inbox.By{}
	cmd.Flags().StringVar(&by.Reason, "reason", "", "reason to record in the audit")
	cmd.Flags().StringVar(&by.Actor, "actor", c.Actor, "name to record in the audit")
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if by.Reason = cmp.Or(by.Reason, defaultReason); by.Reason == "" {
			return command.Usage(errors.New("--reason is missing: say why, for the audit"))
		}
		if by.Validate() != nil {
			return command.Usage(errors.New("--actor must name you, for the audit, and it and --reason must be UTF-8 without U+0000"))
		}
		return nil
	}
	return by
}
