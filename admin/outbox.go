package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/outboxstore"
	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// ParkedSelection selects events that a relay has parked.
type ParkedSelection struct {
	// EventIDs names the events, at most 10,000. A named event that cannot be changed is an error.
	EventIDs []string
	// Filter selects the events if EventIDs is nil. It skips those that cannot be changed.
	Filter admintype.ParkedFilter
}

// RetryParked makes a relay try retrying, quarantined or scheduled events at once, and resets their attempts. Later events of their
// keys still wait for them. A scheduled event has not failed, so it is sent early only if you name it, or select the state "scheduled".
func (c *Client) RetryParked(events ParkedSelection) Change[[]admintype.OutboxChange] {
	meant := events.EventIDs != nil || events.Filter.State == outboxstore.StateScheduled
	return c.inOutbox("retry", events, nil, func(t *outboxstore.Target) error {
		if t.Before.State == outboxstore.StateScheduled && !meant {
			return fmt.Errorf("%w: it is scheduled: to send it early, give its id or select the state scheduled", outboxstore.ErrWrongState)
		}
		return retryParked(t)
	})
}

func retryParked(t *outboxstore.Target) error {
	switch t.Before.State {
	case outboxstore.StateBlocked:
		return fmt.Errorf("%w: it is blocked: %s", outboxstore.ErrWrongState, obstacleOf(t.Before))
	case outboxstore.StateDiscarded:
		return errDiscardIsFinal
	}
	t.After.State, t.After.Attempts, t.DueNow = outboxstore.StateRetrying, 0, true
	return nil
}

var errDiscardIsFinal = fmt.Errorf("%w: it is discarded, which is final", outboxstore.ErrWrongState)

// obstacleOf says what a blocked event waits for, and what to do about it.
func obstacleOf(p admintype.ParkedEvent) string {
	switch {
	case p.WaitsFor != "":
		return fmt.Sprintf("it waits for event %s of its key, which is %s: retry, skip or discard that one", p.WaitsFor, p.WaitsForState)
	case p.Paused:
		return fmt.Sprintf("its aggregate %s/%s is paused: resume that", p.AggregateType, p.AggregateID)
	default:
		return "nothing is before it any more: its relay is about to release it"
	}
}

// SkipParked lets the later events of a key pass the retrying or quarantined event that blocks them. The skipped event stays
// quarantined, and a later RetryParked sends it out of order.
func (c *Client) SkipParked(events ParkedSelection) Change[[]admintype.OutboxChange] {
	return c.inOutbox("skip", events, nil, func(t *outboxstore.Target) error {
		switch {
		case t.Before.State == outboxstore.StateBlocked:
			return fmt.Errorf("%w: it is blocked, so others do not wait for it: %s", outboxstore.ErrWrongState, obstacleOf(t.Before))
		case !t.Before.Blocks:
			return fmt.Errorf("%w: it is %s and nothing waits for it: there is nothing to skip", outboxstore.ErrWrongState, t.Before.State)
		}
		t.After.State, t.After.Blocks, t.After.DueAt = outboxstore.StateQuarantined, false, nil
		return nil
	})
}

// DiscardParked gives up unsent events, which then stop blocking their keys. You cannot undo this. An earlier attempt whose answer was
// lost may have reached the broker.
//
// You can also name events that are pending. Their relay discards these, and Apply waits up to 15 s for that. The event's Err says if
// it was sent first, or if no relay has answered. The request then stays stored.
func (c *Client) DiscardParked(events ParkedSelection) Change[[]admintype.OutboxChange] {
	return c.inOutbox(outboxstore.ActionDiscard, events, nil, outboxstore.Discard)
}

// EditParked changes the topic or the metadata that parked events are sent with. It works in every state except discarded, and Apply
// requires a reason.
func (c *Client) EditParked(events ParkedSelection, edit admintype.Edit) Change[[]admintype.OutboxChange] {
	return c.inOutbox(outboxEdit, events, edit.Validate(), func(t *outboxstore.Target) error {
		if t.Before.State == outboxstore.StateDiscarded {
			return errDiscardIsFinal
		}
		if edit.Topic != "" {
			t.After.TopicOverride = edit.Topic
			if edit.Topic == t.Before.Topic {
				t.After.TopicOverride = ""
			}
		}
		if t.After.MetadataOverride == nil {
			t.After.MetadataOverride = map[string]*string{}
		}
		maps.Copy(t.After.MetadataOverride, edit.Metadata)
		retry := t.Before.State == outboxstore.StateRetrying || t.Before.State == outboxstore.StateQuarantined
		if edit.Retry != nil {
			retry = *edit.Retry
		}
		if retry {
			return retryParked(t)
		}
		return nil
	})
}

// AssignParked records who repairs parked events, in any state. An empty owner removes the assignment.
func (c *Client) AssignParked(events ParkedSelection, owner string) Change[[]admintype.OutboxChange] {
	var invalid error
	if !postgres.IsText(owner) || len(owner) > outboxdb.MaxColumnLength {
		invalid = errors.New("the owner is too long, or has a NUL byte or invalid UTF-8")
	}
	return c.inOutbox("assign", events, invalid, func(t *outboxstore.Target) error {
		t.After.Owner = owner
		return nil
	})
}

// outboxEdit is the only action that requires a reason.
const outboxEdit = "edit"

// inOutbox makes the Change of parked events. rule sets the After of each event, or says why the event stays unchanged.
func (c *Client) inOutbox(action string, events ParkedSelection, invalid error, rule func(*outboxstore.Target) error) Change[[]admintype.OutboxChange] {
	if len(events.EventIDs) > admintype.MaxParked {
		invalid = errors.Join(invalid, fmt.Errorf("EventIDs are more than %d", admintype.MaxParked))
	}
	change := outboxstore.Change{Action: action, EventIDs: events.EventIDs, Filter: events.Filter, Rule: rule}
	return listed[admintype.OutboxChange]{
		name:  func(e admintype.OutboxChange) (inbox.Ref, error) { return inbox.Ref{EventID: e.EventID}, e.Err },
		skips: events.EventIDs == nil,
		do: func(ctx context.Context, only []inbox.Ref, by inbox.By, dryRun bool) ([]admintype.OutboxChange, error) {
			if err := checkOutboxAuthor(by, action); err != nil {
				return nil, fmt.Errorf("outbox: %s: %w", action, err)
			}
			changes, err := change.Run(ctx, c.outbox(), only, by, dryRun)
			if err != nil {
				return nil, fmt.Errorf("outbox: %s: %w", action, err)
			}
			return changes, nil
		},
	}.change(errors.Join(invalid, events.Filter.Validate()))
}
