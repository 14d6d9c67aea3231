package cli

import (
	"fmt"
	"time"

	"github.com/spf13/cobra"

	"github.com/millrace-go/millrace/cmd/app/internal/command"
	"github.com/millrace-go/millrace/migrations"
)

// lockWait is the flag --lock-wait of the commands that change the tables. 0 means the default.
type lockWait time.Duration

func (w *lockWait) define(cmd *cobra.Command) {
	cmd.Flags().DurationVar((*time.Duration)(w), "lock-wait", 0,
		"longest wait for a table that is in use; requests that use the table wait too (default 200ms)")
}

func (w lockWait) check() error {
	if err := (migrations.Config{LockWait: time.Duration(w)}).Validate(); err != nil {
		return command.Usage(fmt.Errorf("--lock-wait: %w", err))
	}
	return nil
}
