// Package reconciliation lists the runs of package ledger and explains their findings, for the command and the console. It also names
// the passes, under which a run stores its progress.
//
//	runs, err := reconciliation.NewStore(db, schema).Runs(ctx, 10)
package reconciliation

import (
	"cmp"
	"database/sql"

	"github.com/millrace-go/millrace/internal/base/sentinel"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// ErrNotFound means that a run, a finding or what a request names does not exist. Users match it with inbox.ErrNotFound.
var ErrNotFound = sentinel.New(sentinel.NotFound, "not found")

// kindPeerUnreachable is ledger.KindPeerUnreachable.
const kindPeerUnreachable = "peer_unreachable"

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
