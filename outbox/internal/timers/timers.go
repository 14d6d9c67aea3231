// Package timers keeps events in the table outbox_timer until they are due, and then moves them to the outbox.
//
// Table changes timers in a business transaction. Firer fires them, and needs neither a relay nor a lease. Both lock the timer's
// row, so a timer is either cancelled or fired, never both.
package timers

import (
	"context"
	_ "embed"
	"time"

	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/stored"
)

//go:embed sql/schedule.sql
var scheduleSQL string

// Each returns one row if the timer was waiting.
const (
	moveSQL   = "select 1 where {{schema}}.move_timer($1::text, $2::text, $3::text, $4::timestamptz)"
	cancelSQL = "select 1 where {{schema}}.cancel_timer($1::text, $2::text, $3::text)"
)

// Table is the timers of one schema, as one transaction sees them.
type Table struct {
	Tx     txcontext.Tx
	Schema string
}

// Schedule sets or replaces a timer. It ignores the event's aggregate version.
func (t Table) Schedule(ctx context.Context, key string, at time.Time, e stored.Event) error {
	var payload any // a nil slice would be an empty payload for lib/pq
	if e.Payload != nil {
		payload = e.Payload
	}
	_, err := t.change(ctx, scheduleSQL, e.Topic, e.EventType, key, at.UTC(),
		e.EventID, e.Kind, e.AggregateType, e.AggregateID, e.EventVersion, e.Tenant, e.PartitionKey, payload, e.MetadataText())
	return err
}

// Move gives a timer another time, and reports whether it was waiting.
func (t Table) Move(ctx context.Context, topic, eventType, key string, to time.Time) (bool, error) {
	return t.change(ctx, moveSQL, topic, eventType, key, to.UTC())
}

// Cancel removes a timer, and reports whether it was waiting.
func (t Table) Cancel(ctx context.Context, topic, eventType, key string) (bool, error) {
	return t.change(ctx, cancelSQL, topic, eventType, key)
}

func (t Table) change(ctx context.Context, template string, args ...any) (changed bool, err error) {
	var rows int64
	if statement := postgres.Statement(template, t.Schema); t.Tx.Native != nil {
		rows, err = t.Tx.Native.Exec(ctx, statement, args...)
	} else {
		rows, err = postgres.Affected(t.Tx.SQL.ExecContext(ctx, statement, args...))
	}
	return rows > 0, err
}
