package admin

import (
	"context"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/admin/inspection"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	engine "github.com/millrace-go/millrace/internal/inbox"
)

// Retry makes a consumer's parked events due, so that it tries them now. A filter selects only parked events, so its State must not
// be dead or blocked. Blocked events follow the parked event of their key. For dead letters, use Replay.
//
// The try is an ordinary round. It keeps the idempotency key, counts towards the limits of middleware.Park, and waits for a pause, a
// rate limit or a circuit breaker.
func (c *Client) Retry(events admintype.Selection) Change[[]admintype.InboxChange] {
	state := events.Filter.State
	events.Filter.State = inbox.StateParked
	change := c.inInbox(events, c.store.Retry)
	if state != "" && state != inbox.StateParked && state != inbox.StateWaiting {
		change.invalid = errors.Join(change.invalid, fmt.Errorf("State %q must be empty, parked or waiting", state))
	}
	countErrors := change.explain
	change.explain = func(ctx context.Context, p *Preview[[]admintype.InboxChange]) error {
		p.Warnings = inspection.RetryWarnings(ctx, c.db, c.config.Schema, p.Report)
		return countErrors(ctx, p)
	}
	return change
}

// Discard closes a consumer's dead, parked or blocked events, so that they never take effect. You cannot undo this. Their rows stay,
// so a later delivery is a duplicate. Events that they blocked continue. To give up a whole key, select inbox.StateWaiting.
//
// Apply waits up to 10 s while one of the events is in a call of handlers.Call. It uses one transaction, except with Any and
// StateWaiting: the blocked events are then discarded first, and stay discarded after an error.
func (c *Client) Discard(events admintype.Selection) Change[[]admintype.InboxChange] {
	return c.inInbox(events, c.store.Discard)
}

// Assign records who repairs a consumer's dead, parked or blocked events. An empty owner removes the assignment.
func (c *Client) Assign(events admintype.Selection, owner string) Change[[]admintype.InboxChange] {
	return c.inInbox(events, func(ctx context.Context, op inboxstore.Operation, by engine.By) ([]admintype.InboxChange, error) {
		return c.store.Assign(ctx, owner, op, by)
	})
}

// inInbox makes the Change of a consumer's events. Its preview also counts their errors.
func (c *Client) inInbox(
	events admintype.Selection, do func(context.Context, inboxstore.Operation, engine.By) ([]admintype.InboxChange, error),
) Change[[]admintype.InboxChange] {
	change := listed[admintype.InboxChange]{
		name: func(e admintype.InboxChange) (inbox.Ref, error) { return e.Ref, e.Err },
		do: func(ctx context.Context, only []inbox.Ref, by inbox.By, dryRun bool) ([]admintype.InboxChange, error) {
			op := inboxstore.Operation{Selection: events, AllOrNone: only != nil, DryRun: dryRun}
			if only != nil {
				op.Selection = admintype.Selection{Events: only}
			}
			return do(ctx, op, by)
		},
	}.change(events.Validate())
	change.explain = func(ctx context.Context, p *Preview[[]admintype.InboxChange]) (err error) {
		p.Errors, err = c.store.Errors(ctx, events)
		return err
	}
	return change
}

// PauseConsumer makes all processes of a consumer wait until ResumeConsumer, also across restarts. They notice within 3 s, and finish
// the deliveries that have begun. Parked events and earlier replays wait too. A replay that you begin or continue during the pause
// does run, so you can try a fix on the dead letters first.
//
// The consumer needs middleware.Dedup or DeadLetter, as each consumer of a router or a pipeline has. It stays healthy and keeps its
// subscription. The broker's retention continues, so resume before it deletes the waiting events. If the consumer is paused already,
// the error has the kind Conflict. You can pause a consumer before its first start, so an unknown name is only a warning of the preview.
func (c *Client) PauseConsumer(name string) Change[struct{}] {
	change := pausing(name, c.store.Pause)
	change.explain = func(ctx context.Context, p *Preview[struct{}]) error {
		p.Warnings = inspection.SpellingWarnings(ctx, c.db, c.config.Schema, "consumer", name, inspection.ConsumerNamesSQL)
		return nil
	}
	return change
}

// ResumeConsumer ends a pause. The waiting events are handled in order. Without a pause, the error has the kind NotFound.
func (c *Client) ResumeConsumer(name string) Change[struct{}] { return pausing(name, c.store.Resume) }

func pausing(consumer string, do func(context.Context, string, engine.By, bool) error) Change[struct{}] {
	return ofOne(roster.ValidateConsumer(consumer), func(ctx context.Context, by inbox.By, dryRun bool) (struct{}, error) {
		return struct{}{}, do(ctx, consumer, by, dryRun)
	}, consumer)
}
