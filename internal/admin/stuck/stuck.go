// Package stuck lists the events that consumers with NoTransaction keep nacking or have been handling for a minute, and sets them aside.
// A record whose Unmarshaler keeps asking to wait counts as nacked, in any consumer.
//
// Only the consumer has such an event's payload. So an operator leaves an order on the event's note, and the consumer stores the dead
// letter when the event next fails.
package stuck

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

var (
	//go:embed sql/list.sql
	listSQL string
	//go:embed sql/order.sql
	orderSQL string
)

// The states of a stuck event.
const (
	Nacked  = "nacked"
	Running = "running" // for a minute, and it has not been nacked
)

const pollInterval = 250 * time.Millisecond

var (
	// ErrNoNote explains why Find has found nothing.
	ErrNoNote = errors.New("no process has noted it as stuck under this event_id, which can differ from its message's UUID. " +
		"A note comes after 5 s of nacks")
	// ErrEnded means that the event has got another result before a process could set it aside.
	ErrEnded = kind.Conflict.New("it was not set aside")
	// ErrNotObeyed means that the wait has ended without a result.
	ErrNotObeyed = kind.Partly.New("no process has obeyed yet. If the event fails again in the same process, it still becomes a dead letter. " +
		"A handler that hangs cannot obey: restart its process, with a HandlerTimeout. A paused consumer does not obey either")
)

// Event is the note of a stuck event. The commands print it as JSON.
type Event struct {
	Consumer  string    `json:"consumer"`
	EventID   string    `json:"event_id"`
	UUID      string    `json:"message_uuid"`
	Topic     string    `json:"topic"`
	Partition *int32    `json:"partition"`
	Offset    *int64    `json:"offset"`
	State     string    `json:"state"`
	Since     time.Time `json:"since"`
	LastError string    `json:"last_error"` // "" = unknown or erased
	Requested bool      `json:"set_aside_requested"`
}

// Sentence names the event and its consumer.
func (e Event) Sentence() string {
	if e.State == Nacked {
		return "Consumer " + e.Consumer + " keeps nacking event " + e.EventID + "."
	}
	return "Consumer " + e.Consumer + " is still handling event " + e.EventID + "."
}

// Place names the topic, and the record if the broker has offsets.
func (e Event) Place() string {
	if e.Partition == nil || e.Offset == nil {
		return e.Topic
	}
	return fmt.Sprintf("%s, partition %d, offset %d", e.Topic, *e.Partition, *e.Offset)
}

// Why returns the error, or says why there is none.
func (e Event) Why() string {
	if e.State == Running {
		return "the handler has not returned"
	}
	return cmp.Or(e.LastError, "the service's log has the error")
}

// Filter selects events. An empty field selects all.
type Filter struct {
	Consumer, Topic string
	EventID         *string
}

// List returns the stuck events, the oldest first.
func List(ctx context.Context, db *sql.DB, schema string, f Filter) ([]Event, error) {
	if !postgres.IsText(f.Consumer+" "+f.Topic) || f.EventID != nil && !postgres.IsText(*f.EventID) {
		return nil, nil
	}
	events, err := postgres.CollectPlanned(ctx, db, postgres.ByIndex, func(e *Event) []any {
		return []any{&e.Consumer, &e.EventID, &e.UUID, &e.Topic, &e.Partition, &e.Offset, &e.State, &e.Since, &e.LastError, &e.Requested}
	}, postgres.Statement(listSQL, cmp.Or(schema, postgres.DefaultSchema)), f.Consumer, f.Topic, f.EventID)
	if err != nil {
		return nil, fmt.Errorf("list stuck events: %w", err)
	}
	for n := range events {
		events[n].Since = events[n].Since.UTC()
	}
	return events, nil
}

// Visible is List for a view that must also work for a role that may not read errors. It then finds no event.
func Visible(ctx context.Context, db *sql.DB, schema string, f Filter) ([]Event, error) {
	events, err := List(ctx, db, schema, f)
	if postgres.State(err) == postgres.InsufficientPrivilege {
		return nil, nil
	}
	return events, err
}

// Find returns an event's note in each consumer, or in the given one. Without a note, the error wraps ErrNoNote.
func Find(ctx context.Context, db *sql.DB, schema, consumer, eventID string) ([]Event, error) {
	events, err := List(ctx, db, schema, Filter{Consumer: consumer, EventID: &eventID})
	if err == nil && len(events) == 0 {
		err = fmt.Errorf("event %q: %w", eventID, ErrNoNote)
	}
	return events, err
}

// SetAside records the order in the audit, and returns nil once the event is a dead letter. While it waits, it repeats the order for a
// process that takes the event over. The error may wrap ErrEnded or ErrNotObeyed.
func SetAside(ctx context.Context, db *sql.DB, schema string, e Event, by inbox.By, wait time.Duration) error {
	if err := by.Validate(); err != nil {
		return err
	}
	order, deadline := postgres.Statement(orderSQL, cmp.Or(schema, postgres.DefaultSchema)), time.Now().Add(wait)
	for first := true; ; first = false {
		var state string
		err := postgres.QueryRow(ctx, db, order, e.Consumer, e.EventID, first, by.Actor, by.Reason, e.Topic).Scan(&state)
		switch {
		case err != nil:
		case state == inbox.StateDead:
			return nil
		case state != "" && state != inbox.StateParked:
			err = fmt.Errorf("%w, because it is %s by now", ErrEnded, state)
		case !time.Now().Before(deadline):
			err = ErrNotObeyed
		default:
			err = backoff.Sleep(ctx, pollInterval)
		}
		if err != nil {
			return fmt.Errorf("event %s: %w", e.EventID, err)
		}
	}
}
