// Package outboxstore is the outbox as an operator sees it. Reader shows events, relays and shards, and Operator counts and changes events.
package outboxstore

import (
	"cmp"
	"context"
	"database/sql"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// Reader reads the outbox in one schema. It keeps no state.
type Reader struct {
	db     *sql.DB
	schema string
}

// NewReader returns the Reader of a valid schema. An empty schema means the default.
func NewReader(db *sql.DB, schema string) Reader {
	return Reader{db, cmp.Or(schema, postgres.DefaultSchema)}
}

func (r Reader) sql(statement string) string { return postgres.Statement(statement, r.schema) }

// readCommitted runs fn once at read committed.
func readCommitted(ctx context.Context, db *sql.DB, fn func(ctx context.Context, tx *sql.Tx) error) error {
	return outboxdb.RunAndCommit(ctx, db, sql.LevelReadCommitted, false, fn)
}

// Package admin passes these on to its callers.
type (
	ParkedEvent   = admintype.ParkedEvent
	EventDetail   = admintype.EventDetail
	StoredReceipt = admintype.StoredReceipt
	AuditEntry    = admintype.AuditEntry
	Edit          = admintype.Edit
	Difference    = admintype.Difference
	Totals        = admintype.Totals
	HeldTopic     = admintype.HeldTopic
	Pause         = admintype.Pause
	Filter        = admintype.ParkedFilter
	Change        = admintype.OutboxChange
)

// MaxParked is the largest number of parked events that one call lists or changes.
const MaxParked = admintype.MaxParked
