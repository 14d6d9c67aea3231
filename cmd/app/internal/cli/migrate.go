package cli

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"io"
	"time"

	"github.com/jedib0t/go-pretty/v6/table"
	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/config"
	"github.com/millrace-go/millrace/internal/database/privilege"
	"github.com/millrace-go/millrace/migrations"
	"github.com/millrace-go/millrace/outbox"
)

const resumeMigration = "Run the command again to continue."

func newMigrate(a *app) *cobra.Command {
	return command.Group("migrate", "Create or upgrade the tables, and grant privileges",
		newMigrateUp(a), newMigrateDown(a), newMigrateStatus(a), newMigrateSQL(a), newMigrateGrants(a))
}

type migrateReport struct {
	Schema     string            `json:"schema"`
	Version    int64             `json:"version"`
	Pending    int               `json:"pending"`
	Migrations []migrationReport `json:"migrations"`
	DryRun     bool              `json:"dry_run"`
}

type migrationReport struct {
	Version   int64      `json:"version"`
	Name      string     `json:"name"`
	Applied   bool       `json:"applied"`
	AppliedAt *time.Time `json:"applied_at"`
}

func newMigrateUp(a *app) *cobra.Command {
	var shards command.Shards
	var wait lockWait
	var dryRun bool
	cmd := &cobra.Command{
		Use:   "up",
		Short: "Apply the pending migrations",
		Long: `Applies pending migrations. If tables were emptied, it puts back the rows that Millrace needs. Several processes may run
it at once, also through a pooler. While a table is in use, it lets writers pass and tries again. If requests
always overlap, their table is never free: then set --lock-wait. By default, it waits up to 5 seconds for running
handlers. If yours take longer, run "consumer pause" first and "consumer resume" afterwards.

A new outbox has one shard, so each partition gets its events in the order of their Publish calls. An existing outbox
keeps its shards.

To upgrade, run this command with the new binary. From 0.5.0 or older, repeat "migrate grants". Then restart your relays
and programs one at a time.`,
		Args: command.NoArgs,
		RunE: a.Run(func(cmd *cobra.Command, _ []string) error {
			if err := errors.Join(shards.Check(), wait.check()); err != nil {
				return err
			}
			return a.migrateUp(cmd, dryRun, shards, wait)
		}),
	}
	shards.Define(cmd)
	wait.define(cmd)
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only show what is pending")
	storeFlags(cmd)
	return cmd
}

func newMigrateDown(a *app) *cobra.Command {
	var wait lockWait
	var dryRun, yes bool
	cmd := &cobra.Command{
		Use:   "down",
		Short: "Undo the newest migration, WITH ALL EVENTS IN ITS TABLES",
		Args:  command.NoArgs,
		RunE: a.Run(func(cmd *cobra.Command, _ []string) error {
			if !yes && !dryRun {
				return command.Usage(errors.New("migrate down drops tables with all events in them, sent or not: add --yes to proceed, or --dry-run to see the state"))
			}
			if err := wait.check(); err != nil {
				return err
			}
			return a.migrate(cmd, dryRun, func(ctx context.Context, db *sql.DB, c config.Config) error {
				if dryRun {
					return nil
				}
				return migrations.Down(ctx, db, migrations.Config{Schema: c.Schema, LockWait: time.Duration(wait), Logger: a.Logger(c.Log)})
			})
		}),
	}
	wait.define(cmd)
	cmd.Flags().BoolVar(&yes, "yes", false, "drop the tables of the newest migration")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "only show the state")
	storeFlags(cmd)
	return cmd
}

func newMigrateStatus(a *app) *cobra.Command {
	cmd := &cobra.Command{
		Use:   "status",
		Short: "Show which migrations are applied",
		Args:  command.NoArgs,
		RunE: a.Run(func(cmd *cobra.Command, _ []string) error {
			return a.migrate(cmd, false, func(context.Context, *sql.DB, config.Config) error { return nil })
		}),
	}
	storeFlags(cmd)
	return cmd
}

func newMigrateSQL(a *app) *cobra.Command {
	var shards command.Shards
	var wait lockWait
	var from int
	cmd := &cobra.Command{
		Use:   "sql",
		Short: "Print the migrations as one script",
		Long: `Prints the SQL that "migrate up" runs on an empty database, for your own migration tool. Run it once, in one
transaction:

  psql -1 -v ON_ERROR_STOP=1 -f FILE

With --from, it prints the migrations after that version, as a file that goose or golang-migrate runs as it is. That script
does nothing if the database has all its migrations, and otherwise fails unless the database has the version. It waits up
to 5 seconds for a table of the consumers, and up to --lock-wait for any other.`,
		Args: command.NoArgs,
		RunE: a.Run(func(cmd *cobra.Command, _ []string) error {
			if err := wait.check(); err != nil {
				return err
			}
			c, _, err := a.Load(cmd)
			if err != nil {
				return err
			}
			tables := migrations.Config{Schema: c.Schema, Shards: int(shards), LockWait: time.Duration(wait)}
			script, err := migrations.SQL(tables)
			if cmd.Flags().Changed("from") {
				script, err = migrations.SQLFrom(tables, from)
			}
			if err != nil {
				return command.Usage(err)
			}
			_, err = io.WriteString(a.Stdout, script)
			return err
		}),
	}
	shards.Define(cmd)
	wait.define(cmd)
	cmd.Flags().IntVar(&from, "from", 0, "the version that the database has; 0 is an empty database")
	command.SettingsFlags(cmd)
	cmd.Flags().String("schema", "", "schema of the tables (MILLRACE_SCHEMA), default millrace")
	return cmd
}

// migrateUp prints only one line if nothing was pending. Up still runs then, because it checks the shards and puts back rows and privileges.
func (a *app) migrateUp(cmd *cobra.Command, dryRun bool, shards command.Shards, wait lockWait) error {
	a.Resume = resumeMigration
	return a.WithDatabase(cmd, command.Need{Postgres: true}, func(ctx context.Context, db *sql.DB, c config.Config, _ *command.Services) error {
		report, err := readMigrateReport(ctx, db, c.Schema, dryRun)
		if err != nil {
			return err
		}
		upToDate := report.Pending == 0
		if !dryRun {
			if err := shards.Up(ctx, db, migrations.Config{Schema: c.Schema, LockWait: time.Duration(wait), Logger: a.Logger(c.Log)}); err != nil {
				return err
			}
			if report, err = readMigrateReport(ctx, db, c.Schema, dryRun); err != nil {
				return err
			}
		}
		if upToDate && a.Output == command.OutputTable {
			_, err = fmt.Fprintf(a.Stdout, "Schema %s is up to date, at version %d.\n", report.Schema, report.Version)
			return err
		}
		return a.Document(report, report.show)
	})
}

// migrate calls change, and then shows the schema's state. dryRun only marks the report.
func (a *app) migrate(cmd *cobra.Command, dryRun bool, change func(context.Context, *sql.DB, config.Config) error) error {
	a.Resume = resumeMigration
	return a.WithDatabase(cmd, command.Need{Postgres: true}, func(ctx context.Context, db *sql.DB, c config.Config, _ *command.Services) error {
		if err := change(ctx, db, c); err != nil {
			return err
		}
		report, err := readMigrateReport(ctx, db, c.Schema, dryRun)
		if err != nil {
			return err
		}
		return a.Document(report, report.show)
	})
}

func readMigrateReport(ctx context.Context, db *sql.DB, schema string, dryRun bool) (migrateReport, error) {
	status, err := migrations.Status(ctx, db, migrations.Config{Schema: schema})
	if err != nil {
		return migrateReport{}, err
	}
	r := migrateReport{Schema: schema, Migrations: []migrationReport{}, DryRun: dryRun}
	r.Version, r.Pending = command.Versions(status)
	for _, m := range status {
		one := migrationReport{Version: m.Version, Name: m.Name, Applied: m.Applied}
		if m.Applied {
			at := m.AppliedAt.UTC()
			one.AppliedAt = &at
		}
		r.Migrations = append(r.Migrations, one)
	}
	return r, nil
}

func (r migrateReport) show(t table.Writer) {
	t.AppendHeader(table.Row{"version", "name", "applied"})
	for _, m := range r.Migrations {
		applied := "pending"
		if m.AppliedAt != nil {
			applied = m.AppliedAt.Format(time.RFC3339)
		}
		t.AppendRow(table.Row{m.Version, m.Name, applied})
	}
	t.AppendFooter(table.Row{"", "schema " + r.Schema, fmt.Sprintf("%d pending", r.Pending)})
}

type grantsReport struct {
	Schema  string           `json:"schema"`
	Roles   migrations.Roles `json:"roles"`
	SQL     string           `json:"sql"`
	Applied bool             `json:"applied"`
	DryRun  bool             `json:"dry_run"`
}

func newMigrateGrants(a *app) *cobra.Command {
	var apply, dryRun bool
	roles := map[migrations.Purpose]*[]string{}
	cmd := &cobra.Command{
		Use:   "grants",
		Short: "Print or apply the least privileges that roles need",
		Long: `Prints the GRANT statements for roles that you have created. Run them as the owner of the tables, or add --apply.
Each role gets the privileges for its purposes and loses all other privileges on these tables. PUBLIC loses its privileges too.
Name all purposes of a role in one call:

  millrace migrate grants --writer shop --consumer shop --relay relay --operator ann --operator replays --apply

Migrations extend these privileges. To check a role, connect as that role and run "millrace doctor --for PURPOSE".

--peer is a read-only role for another service. Alone with --apply, it also works before "migrate up".

Exit codes: 5 no such role, 6 the role is a superuser or has the owner's privileges, so grants cannot limit it.`,
		Args: command.NoArgs,
		RunE: a.Run(func(cmd *cobra.Command, _ []string) error {
			report := grantsReport{Roles: migrations.Roles{}, DryRun: dryRun || !apply}
			for purpose, names := range roles {
				if len(*names) > 0 {
					report.Roles[purpose] = *names
				}
			}
			return a.grants(cmd, apply, report)
		}),
	}
	for _, purpose := range purposes {
		roles[purpose] = cmd.Flags().StringArray(string(purpose), nil, fmt.Sprintf("role for the purpose %s; may be repeated", purpose))
	}
	cmd.Flags().BoolVar(&apply, "apply", false, "run the statements, in one transaction")
	cmd.Flags().BoolVar(&dryRun, "dry-run", false, "with --apply: run them and roll them back")
	storeFlags(cmd)
	return cmd
}

// purposes are those that "migrate grants" has a flag for.
var purposes = append(privilege.Purposes[migrations.Purpose](), migrations.Erasure, migrations.Peer)

func (a *app) grants(cmd *cobra.Command, apply bool, report grantsReport) error {
	c, _, err := a.Load(cmd)
	if err != nil {
		return err
	}
	report.Schema = c.Schema
	report.SQL, err = migrations.Grants(migrations.Config{Schema: c.Schema}, report.Roles)
	if err != nil {
		return command.Usage(err)
	}
	if apply {
		a.Resume = "Nothing was changed; run it again."
		onlyPeers := len(report.Roles) == 1 && report.Roles[migrations.Peer] != nil
		err = a.WithDatabase(cmd, command.Need{Postgres: true, Tables: !onlyPeers}, func(ctx context.Context, db *sql.DB, c config.Config, _ *command.Services) error {
			once := outbox.TxConfig{Isolation: sql.LevelReadCommitted, MaxAttempts: 1}
			err := once.IndependentTx(ctx, db, func(ctx context.Context, tx *sql.Tx) error {
				err := migrations.ApplyGrants(ctx, tx, migrations.Config{Schema: c.Schema}, report.Roles)
				if err == nil && report.DryRun {
					return errDryRun
				}
				return err
			})
			if errors.Is(err, errDryRun) {
				return nil
			}
			return err
		})
		if err != nil {
			return err
		}
		report.Applied = !report.DryRun
	}
	if a.Output == command.OutputTable && !apply {
		_, err = io.WriteString(a.Stdout, report.SQL)
		return err
	}
	return a.Document(report, report.show)
}

func (r grantsReport) show(t table.Writer) {
	t.AppendHeader(table.Row{"role", "purpose"})
	for _, purpose := range purposes {
		for _, role := range r.Roles[purpose] {
			t.AppendRow(table.Row{role, purpose})
		}
	}
	done := "granted"
	if !r.Applied {
		done = "would be granted"
	}
	t.AppendFooter(table.Row{"schema " + r.Schema, done})
}

// errDryRun rolls back the transaction of a dry run.
var errDryRun = errors.New("dry run")
