package command

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/migrations"
)

// Shards is the flag --shards of the commands that create the tables. 0 means the database's number, or else the default.
type Shards int

// Define adds the flag to a command.
func (s *Shards) Define(cmd *cobra.Command) {
	cmd.Flags().IntVar((*int)(s), "shards", 0, "shards of a new outbox, fixed from then on; 1 keeps the order of each partition (default 64)")
}

// Check returns a usage error for an invalid number.
func (s Shards) Check() error {
	if err := (migrations.Config{Shards: int(s)}).Validate(); err != nil {
		return Usage(fmt.Errorf("--shards: %w", err))
	}
	return nil
}

// SayDefault explains the choice that a first migration makes, unless the user has made it.
func (s Shards) SayDefault(a *App) {
	if s == 0 {
		a.Say("The outbox gets %d shards permanently, which keep only each key's order; --shards 1 keeps each partition's, with one working relay.",
			migrations.DefaultShards)
	}
}

// SayDefaultIfFirst calls SayDefault if the schema has no outbox yet.
func (s Shards) SayDefaultIfFirst(ctx context.Context, a *App, db *sql.DB, schema string) error {
	const firstSQL = `select not exists (select from pg_catalog.pg_tables where schemaname = $1::text and tablename = 'outbox')`
	var first bool
	err := postgres.QueryRow(ctx, db, firstSQL, schema).Scan(&first)
	if first {
		s.SayDefault(a)
	}
	return err
}

// Up is migrations.Up with this number of shards.
func (s Shards) Up(ctx context.Context, a *App, db *sql.DB, config migrations.Config) error {
	if err := s.SayDefaultIfFirst(ctx, a, db, config.Schema); err != nil {
		return err
	}
	config.Shards = int(s)
	err := migrations.Up(ctx, db, config)
	if errors.Is(err, migrations.ErrShardCount) {
		return fmt.Errorf("%w\nThe number cannot change. To use these tables, leave out --shards", err)
	}
	return err
}
