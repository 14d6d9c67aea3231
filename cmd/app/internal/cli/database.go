package cli

import (
	"context"
	"database/sql"
	"slices"

	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/inbox"
)

// database is the open database of a command on events, with its inbox and its settings.
type database struct {
	db     *sql.DB
	store  *inbox.Store
	config config.Config
	app    *app
}

// onDatabase makes the RunE of a command that reads or changes stored events.
func (a *app) onDatabase(f func(ctx context.Context, d database, args []string) error) func(*cobra.Command, []string) error {
	return a.Run(func(cmd *cobra.Command, args []string) error {
		a.Resume = "Run the command again. It changes everything or nothing."
		n := command.Need{Postgres: true, Tables: true}
		return a.WithDatabase(cmd, n, func(ctx context.Context, db *sql.DB, c config.Config, _ *command.Services) error {
			store, err := inbox.NewStore(db, inbox.Config{Schema: c.Schema})
			if err != nil {
				return err
			}
			a.warnOfUnknownNames(cmd, db, c.Schema)
			d := database{db: db, store: store, config: c, app: a}
			return d.explainStuck(ctx, f(ctx, d, args), slices.Concat(args, a.IDsToChange))
		})
	})
}

// byUUID finds the events of one consumer, or with "" those of all.
func (d database) byUUID(consumer string) command.Received {
	return command.Received{App: d.app.App, DB: d.db, Config: d.config, Consumer: consumer}
}

func (d database) warn(warnings []string) {
	for _, warning := range warnings {
		d.app.Say("warning: %s", warning)
	}
}
