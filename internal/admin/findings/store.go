package findings

import (
	"cmp"
	"database/sql"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// Store works on the ledger's tables in one schema. It keeps no state.
type Store struct {
	db     *sql.DB
	schema string
}

// NewStore returns the Store of a valid schema. An empty schema means the default.
func NewStore(db *sql.DB, schema string) Store {
	return Store{db, cmp.Or(schema, postgres.DefaultSchema)}
}

func (s Store) query(statement string) string { return postgres.Statement(statement, s.schema) }
