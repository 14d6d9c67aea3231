package refill

import (
	"context"
	"database/sql"
	_ "embed"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
)

//go:embed sql/handled_before.sql
var handledBeforeSQL string

// windowSQL reads the time and the shortest dedup window of the recorded cleaners.
const windowSQL = `select {{schema}}.clock(), min((policy ->> 'inbox_ms')::bigint) from {{schema}}.retention_cleaner`

// Window is the dedup window of a database, at a time of its clock.
type Window struct {
	Now    time.Time
	Length time.Duration
}

// Edge returns the time before which a duplicate of an event is unsafe: its inbox row may be deleted before the duplicate arrives. The margin
// is a twentieth of the window. The edge moves in steps, so that the count of a dry run usually holds.
func (w Window) Edge() time.Time {
	margin := w.Length / 20
	return w.Now.Truncate(min(margin/4, time.Hour)).Add(margin - w.Length)
}

// Window reads the shortest window of the database's cleaners. Without a recorded cleaner, it is the default.
func (i Inbox) Window(ctx context.Context) (Window, error) {
	w := Window{Length: inbox.DefaultDedupWindow}
	var milliseconds sql.NullInt64
	err := postgres.QueryRow(ctx, i.DB, i.query(windowSQL)).Scan(&w.Now, &milliseconds)
	if milliseconds.Valid {
		w.Length = time.Duration(milliseconds.Int64) * time.Millisecond
	}
	return w, err
}

// Expiring returns the ids of the events whose rows a peer may soon delete. The producer's own inbox has no such events,
// because its rows stay with their events.
func (i Inbox) Expiring(ctx context.Context, events []Event) ([]string, error) {
	if !i.Peer {
		return nil, nil
	}
	w, err := i.Window(ctx)
	if err != nil {
		return nil, err
	}
	return postgres.Collect(ctx, i.DB, func(id *string) []any { return []any{id} }, i.query(handledBeforeSQL), i.Consumer, IDs(events), w.Edge())
}
