package roster

import (
	"context"
	"database/sql"
	"sync/atomic"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

const retractSQL = "update {{schema}}.inbox set skip = null, unrouted_type = null where consumer = (select $1::text) and event_id = $2::text"

// Presumed is an event that needs a transaction, but is expected to end there as a skip. The inbox inserts its row as a skip, unless a
// live process has a route for it. That saves the statement of Process.Skip. If the event ends otherwise, call Retract.
type Presumed struct {
	Type string

	process           *Process
	consumer, eventID string
	inserted          atomic.Bool
}

// Presume returns the value for one attempt of an event. InsertsSkip must allow its type.
func (p *Process) Presume(consumer, eventID, eventType string) *Presumed {
	return &Presumed{Type: eventType, process: p, consumer: consumer, eventID: eventID}
}

// Note takes the result of the inbox's insert.
func (e *Presumed) Note(insertedAsSkip bool) { e.inserted.Store(insertedAsSkip) }

// Inserted reports whether the running transaction has inserted the row as a skip. e may be nil.
func (e *Presumed) Inserted() bool { return e != nil && e.inserted.Load() }

// InsertedAs reports whether that skip has the given type. e may be nil.
func (e *Presumed) InsertedAs(eventType string) bool { return e.Inserted() && e.Type == eventType }

// Retract undoes the skip, so the row says that the event has taken effect.
func (e *Presumed) Retract(ctx context.Context, tx *sql.Tx) error {
	_, err := tx.ExecContext(ctx, postgres.Statement(retractSQL, e.process.schema), e.consumer, e.eventID)
	return err
}
