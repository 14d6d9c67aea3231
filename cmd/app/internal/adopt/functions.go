package adopt

import (
	"context"
	"database/sql"
	_ "embed"

	"github.com/millrace-go/millrace/internal/database/objects"
	"github.com/millrace-go/millrace/migrations"
)

//go:embed sql/function_write.sql
var functionWriteSQL string

// createFunctions creates the functions that redirect old writers. They go to the owner of Millrace's tables, whose
// "migrate grants" and "adopt rollback" would otherwise fail after an import by another role.
func (j *job) createFunctions(ctx context.Context, tx *sql.Tx) error {
	script, err := migrations.SQL(migrations.Config{})
	if err != nil {
		return err
	}
	note, handOver := objects.CreatedBy(script).KeepOwner()
	for _, statement := range []string{note, functionReadSQL, functionWriteSQL, handOver} {
		if _, err := tx.ExecContext(ctx, j.sql(statement)); err != nil {
			return err
		}
	}
	return nil
}
