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

type presumedKey struct{ consumer string }

// Presume returns the context for the transaction of these events. InsertsSkip must allow their types.
func (p *Process) Presume(ctx context.Context, consumer string, events ...Unrouted) context.Context {
	if len(events) == 0 {
		return ctx
	}
	byID := make(map[string]*Presumed, len(events))
	for _, e := range events {
		byID[e.EventID] = &Presumed{Type: e.Type, process: p, consumer: consumer, eventID: e.EventID}
	}
	return context.WithValue(ctx, presumedKey{consumer}, byID)
}

// PresumedIn returns nil for an event that was not passed to Presume.
func PresumedIn(ctx context.Context, consumer, eventID string) *Presumed {
	byID, _ := ctx.Value(presumedKey{consumer}).(map[string]*Presumed)
	return byID[eventID]
}

// Note takes the result of the inbox's insert.
func (e *Presumed) Note(insertedAsSkip bool) { e.inserted.Store(insertedAsSkip) }

// Inserted reports whether the running transaction has inserted the row as a skip. e may be nil.
func (e *Presumed) Inserted() bool { return e != nil && e.inserted.Load() }

// Retract undoes the skip, so the row says that the event has taken effect.
func (e *Presumed) Retract(ctx context.Context, tx *sql.Tx) error {
	_, err := tx.ExecContext(ctx, postgres.Statement(retractSQL, e.process.schema), e.consumer, e.eventID)
	return err
}
