package admin

import (
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var errNotMigrated = errors.New(`the tables are missing or outdated: check the schema's name, and run "millrace migrate up" or call migrations.Up`)

// withRemedy adds the remedy to an error about a missing table or schema, unless the error has one.
func withRemedy(err error) error {
	state := postgres.State(err)
	missing := state == postgres.UndefinedTable || state == postgres.UndefinedSchema
	if !missing || errors.Is(err, errNotMigrated) || errors.Is(err, outboxdb.ErrNotMigrated) {
		return err
	}
	return fmt.Errorf("%w: %w", errNotMigrated, err)
}
