package outbox

import (
	"database/sql"

	"github.com/millrace-go/millrace/internal/database/outboxdb"
)

var (
	// ErrNotFound means that there is no such event in the outbox.
	ErrNotFound = outboxdb.ErrNotFound

	// ErrNotParked means that the event is not parked. It was sent, or no relay has had a reason to park it.
	ErrNotParked = outboxdb.ErrNotParked

	// ErrUnexpectedCount means that the number of events to change differs from Operation.Expect. Nothing was changed.
	ErrUnexpectedCount = outboxdb.ErrUnexpectedCount

	// ErrPaused means that the topic or aggregate is paused already.
	ErrPaused = outboxdb.ErrPaused

	// ErrNotPaused means that the topic or aggregate is not paused.
	ErrNotPaused = outboxdb.ErrNotPaused
)

// Operator counts the outbox's events, pauses their sending, and edits parked ones. It never changes an event's row in the outbox
// table. To retry, skip or discard events, use "millrace outbox" or the console.
//
// Each change commits together with its audit entry and raises outbox_control.version, which tells the relays to read again. If you
// change a parked event while a relay is working on it, your change wins, unless the relay has already sent the event.
//
// An Operator keeps no state and is safe for concurrent use. Two changes to the same event run one after the other, and the
// second sees the result of the first.
//
// Methods return the database's errors. They return ErrNotMigrated if the tables are missing, and ErrOutcomeUnknown if the answer
// to a COMMIT was lost.
type Operator struct{ operator *outboxdb.Operator }

// OperatorConfig configures an Operator. The zero value reads the default schema and cannot change anything.
type OperatorConfig struct {
	// Schema holds the outbox tables. The default is DefaultSchema.
	Schema string

	// Actor is the name written to the audit. Every method that changes something requires it.
	Actor string
}

// Validate returns an error that lists every invalid field.
func (c OperatorConfig) Validate() error { return outboxdb.OperatorConfig(c).Validate() }

// NewOperator returns an Operator. It does not access the database and never closes db.
func NewOperator(db *sql.DB, config OperatorConfig) (*Operator, error) {
	operator, err := outboxdb.NewOperator(db, outboxdb.OperatorConfig(config))
	if err != nil {
		return nil, err
	}
	return &Operator{operator}, nil
}
