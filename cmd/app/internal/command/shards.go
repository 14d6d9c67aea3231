package command

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/migrations"
)

// Shards is the flag --shards of the commands that create the tables. 0 means the database's number, or else the default.
type Shards int

// Define adds the flag to a command.
func (s *Shards) Define(cmd *cobra.Command) {
	cmd.Flags().IntVar((*int)(s), "shards", 0, "shards of a new outbox, fixed from then on; more than one keep only the order of each key (default 1)")
}

// Check returns a usage error for an invalid number.
func (s Shards) Check() error {
	if err := (migrations.Config{Shards: int(s)}).Validate(); err != nil {
		return Usage(fmt.Errorf("--shards: %w", err))
	}
	return nil
}

// Up is migrations.Up with this number of shards.
func (s Shards) Up(ctx context.Context, db *sql.DB, config migrations.Config) error {
	config.Shards = int(s)
	err := migrations.Up(ctx, db, config)
	if errors.Is(err, migrations.ErrShardCount) {
		return fmt.Errorf("%w\nThe number cannot change. To use these tables, leave out --shards", err)
	}
	return err
}
