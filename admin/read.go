package admin

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/inspection"
	"github.com/millrace-go/millrace/internal/admin/peers"
	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// Failed returns one page of the consumers' dead, parked or blocked events, without payloads. The oldest UpdatedAt comes first.
func (c *Client) Failed(ctx context.Context, filter admintype.Filter) ([]inbox.DeadLetter, error) {
	if err := filter.Validate(); err != nil {
		return nil, invalidError(err)
	}
	rows, err := c.store.List(ctx, filter)
	page := make([]inbox.DeadLetter, len(rows))
	for n, row := range rows {
		page[n] = inbox.DeadLetter(row)
	}
	return page, withRemedy(err)
}

// Received returns one consumer's whole row for an event, in any state. Without a row, the error has the kind NotFound.
func (c *Client) Received(ctx context.Context, event inbox.Ref) (inbox.DeadLetter, error) {
	row, err := c.store.Show(ctx, event.Consumer, event.EventID)
	return inbox.DeadLetter(row), withRemedy(err)
}

// Parked returns one page of the events that relays have parked, in the order of their parking.
func (c *Client) Parked(ctx context.Context, filter admintype.ParkedFilter) ([]admintype.ParkedEvent, error) {
	if err := filter.Validate(); err != nil {
		return nil, invalidError(err)
	}
	return c.outbox().List(ctx, filter)
}

// Written returns an event of the outbox in any state, with its payload. For an unknown id, the error has the kind NotFound.
func (c *Client) Written(ctx context.Context, eventID string) (admintype.EventDetail, error) {
	shown, err := c.outbox().Show(ctx, eventID, true)
	return shown.EventDetail, err
}

// Found is the result of Find.
type Found struct {
	// EventIDs has the ids of the events, and then those that timers have yet to write. Pass one to Trace.
	EventIDs []string
	// ByStart says that the text has no exact match, so EventIDs has the ids that start with it.
	ByStart bool
	// Incomplete says that there may be further matches. The command "millrace event search" reads further.
	Incomplete bool
}

// maxFound is how many events Find takes from each place.
const maxFound = 100

// Find returns the events that a text can mean, like the console's search box. It takes an id or its start, an aggregate as ID or
// TYPE/ID, a key, a tenant, a message's UUID, a correlation id or a trace id. It finds ids and aggregates at any age. For the others it
// reads the failed events and the newest part of the outbox.
func (c *Client) Find(ctx context.Context, text string) (found Found, err error) {
	if strings.TrimSpace(text) == "" || !postgres.IsText(text) {
		return found, fmt.Errorf("admin: find: %w", kind.Invalid.New("the text must be UTF-8, and not empty"))
	}
	g, err := inspection.Query{Source: c.source(), Limit: maxFound}.Guess(ctx, inspection.Typed{Text: text, Contents: true})
	if err != nil {
		return found, fmt.Errorf("admin: find: %w", withRemedy(err))
	}
	found = Found{EventIDs: g.UUID.IDs[strings.TrimSpace(text)], ByStart: g.Start != "" && len(g.Events) > 0}
	for _, e := range g.Events {
		found.EventIDs = append(found.EventIDs, e.ID)
	}
	for _, t := range g.Timers.Timers {
		found.EventIDs = append(found.EventIDs, t.EventID)
	}
	found.Incomplete = g.More || g.Older+g.OlderByKey+g.Timers.Next > 0 || len(g.UUID.Notes)+len(g.UUID.Unsearched) > 0
	return found, nil
}

// Trace returns what this database has recorded of an event, the oldest step first: when it was written and sent, and what each
// consumer and operator did with it. The last steps have no time, and say for whom and why it still waits. An event that a timer has yet
// to write has one step, at its due time.
//
// Like "millrace event trace", it also takes a unique start of a UUID, or a message's UUID. The steps then name the event in EventID.
// For an unknown event, the error has the kind NotFound.
func (c *Client) Trace(ctx context.Context, eventID string) ([]admintype.Step, error) {
	t, err := peers.Tracer{Source: c.source()}.Trace(ctx, eventID)
	if timer := t.Meaning.Timer; timer != nil {
		return []admintype.Step{{At: timer.DueAt, Source: "timer", What: timer.State, Topic: timer.Topic, Why: timer.String()}}, nil
	}
	if err = cmp.Or(err, t.Unexplained); err == nil && len(t.Steps) == 0 {
		err = cmp.Or(t.Meaning.Longer.Err(), inbox.ErrNotFound)
	}
	if err != nil {
		return nil, fmt.Errorf("admin: trace event %q: %w", eventID, err)
	}
	steps := append(t.Steps, t.Ahead()...)
	for n := 0; n < len(steps) && t.EventID != eventID; n++ {
		steps[n].EventID = t.EventID
	}
	return steps, nil
}

func (c *Client) source() inspection.Source {
	return inspection.Source{DB: c.db, Schema: c.config.Schema, Kafka: inspection.Given(c.config.Ledger.Connection)}
}

// OutboxTotals counts the outbox's events in each state, exactly and at one moment. It examines every waiting event and counts all
// receipts, so do not call it every second.
func (c *Client) OutboxTotals(ctx context.Context) (admintype.Totals, error) {
	return c.outbox().Stats(ctx)
}
