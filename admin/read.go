package admin

import (
	"context"
	"fmt"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/inspection"
	"github.com/millrace-go/millrace/internal/base/kind"
)

// Failed returns one page of the consumers' dead, parked or blocked events, without payloads. The oldest UpdatedAt comes first.
func (c *Client) Failed(ctx context.Context, filter admintype.Filter) ([]inbox.DeadLetter, error) {
	if err := filter.Validate(); err != nil {
		return nil, fmt.Errorf("admin: %w", kind.Invalid.Mark(err))
	}
	rows, err := c.store.List(ctx, filter)
	page := make([]inbox.DeadLetter, len(rows))
	for n, row := range rows {
		page[n] = inbox.DeadLetter(row)
	}
	return page, err
}

// Received returns one consumer's whole row for an event, in any state. Without a row, the error has the kind NotFound.
func (c *Client) Received(ctx context.Context, event inbox.Ref) (inbox.DeadLetter, error) {
	row, err := c.store.Show(ctx, event.Consumer, event.EventID)
	return inbox.DeadLetter(row), err
}

// Parked returns one page of the events that relays have parked, in the order of their parking.
func (c *Client) Parked(ctx context.Context, filter admintype.ParkedFilter) ([]admintype.ParkedEvent, error) {
	if err := filter.Validate(); err != nil {
		return nil, fmt.Errorf("admin: %w", kind.Invalid.Mark(err))
	}
	return c.outbox().List(ctx, filter)
}

// Written returns an event of the outbox in any state, with its payload. For an unknown id, the error has the kind NotFound.
func (c *Client) Written(ctx context.Context, eventID string) (admintype.EventDetail, error) {
	shown, err := c.outbox().Show(ctx, eventID, true)
	return shown.EventDetail, err
}

// Trace returns what this database has recorded of an event, the oldest step first: when it was written and sent, and what each
// consumer and operator did with it. For an unknown id, the error has the kind NotFound.
func (c *Client) Trace(ctx context.Context, eventID string) ([]admintype.Step, error) {
	history, err := inspection.ReadHistory(ctx, c.db, c.config.Schema, eventID)
	if err == nil && len(history.Steps) == 0 {
		err = inbox.ErrNotFound
	}
	if err != nil {
		return nil, fmt.Errorf("admin: trace event %q: %w", eventID, err)
	}
	return history.Steps, nil
}

// OutboxTotals counts the outbox's events in each state, exactly and at one moment. It examines every waiting event and counts all
// receipts, so do not call it every second.
func (c *Client) OutboxTotals(ctx context.Context) (admintype.Totals, error) {
	return c.outbox().Stats(ctx)
}
