// Package outboxstore reads the outbox as an operator sees it: its events, pauses, relays and shards. It also has the transaction of a Change.
package outboxstore

import (
	"cmp"
	"database/sql"
	"fmt"

	"github.com/millrace-go/millrace/internal/base/kind"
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

// Why a change of package admin leaves an event or a pause as it is.
var (
	// ErrNotParked means that the event was sent, or that no relay has had a reason to park it.
	ErrNotParked = kind.Conflict.New("not parked")
	// ErrDiscardRequested means that the request stays stored. The relay that owns the event's shard will carry it out, unless it sends
	// the event first.
	ErrDiscardRequested = fmt.Errorf("%w: the discard is requested, but no relay has carried it out yet", ErrNotParked)
	// ErrWrongState comes with a text that says what you can do instead.
	ErrWrongState = kind.Conflict.New("not possible in this state")

	ErrPaused    = kind.Conflict.New("paused already")
	ErrNotPaused = kind.NotFound.New("not paused")
	ErrConfirmed = kind.Conflict.New("confirmed already, or never sent to")
)
