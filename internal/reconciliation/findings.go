package reconciliation

import (
	"context"
	"database/sql"
	_ "embed"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// FindingsSQL selects a page of a run's findings. Packages ledger and findings scan its columns.
//
//go:embed sql/findings.sql
var FindingsSQL string

// MaxPage is the largest number of findings or runs that one call returns.
const MaxPage = 1000

//go:embed sql/history_lock.sql
var historyLockSQL string

// LockHistory makes explanations and the end of a run wait for each other.
func LockHistory(ctx context.Context, tx *sql.Tx, schema string) error {
	_, err := tx.ExecContext(ctx, postgres.Statement(postgres.Tx{Idle: time.Minute}.In(historyLockSQL), schema))
	return err
}
