package admin

import (
	"context"
	"errors"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/outboxstore"
	"github.com/millrace-go/millrace/internal/base/kind"
)

// ParkedSelection selects events that a relay has parked.
type ParkedSelection struct {
	// EventIDs names the events, at most 10,000. A named event that cannot be changed is an error.
	EventIDs []string
	// Filter selects the events if EventIDs is nil. It skips those that cannot be changed.
	Filter admintype.ParkedFilter
}

// RetryParked makes a relay try retrying, quarantined or scheduled events at once, and resets their attempts. Later events of their
// keys still wait for them. A scheduled event is sent early only if you name it, or select the state "scheduled".
func (c *Client) RetryParked(events ParkedSelection) Change[[]admintype.OutboxChange] {
	return c.inOutbox(events, nil, (*outboxstore.Operator).Retry)
}

// SkipParked lets the later events of a key pass the event that blocks them. The skipped event stays quarantined, and a later
// RetryParked sends it out of order.
func (c *Client) SkipParked(events ParkedSelection) Change[[]admintype.OutboxChange] {
	return c.inOutbox(events, nil, (*outboxstore.Operator).Skip)
}

// DiscardParked gives up unsent events, which then stop blocking their keys. You cannot undo this. An earlier attempt whose answer was
// lost may have reached the broker.
//
// You can also name events that are pending. Their relay discards these, and Apply waits up to 15 s for that. The event's Err says if
// it was sent first, or if no relay has answered. The request then stays stored.
func (c *Client) DiscardParked(events ParkedSelection) Change[[]admintype.OutboxChange] {
	return c.inOutbox(events, nil, (*outboxstore.Operator).Discard)
}

// EditParked changes the topic or the metadata that parked events are sent with. It works in every state except discarded.
func (c *Client) EditParked(events ParkedSelection, edit admintype.Edit) Change[[]admintype.OutboxChange] {
	return c.inOutbox(events, edit.Validate(), func(o *outboxstore.Operator, ctx context.Context, op outboxstore.Operation) ([]admintype.OutboxChange, error) {
		return o.Edit(ctx, edit, op)
	})
}

// AssignParked records who repairs parked events. An empty owner removes the assignment.
func (c *Client) AssignParked(events ParkedSelection, owner string) Change[[]admintype.OutboxChange] {
	return c.inOutbox(events, nil, func(o *outboxstore.Operator, ctx context.Context, op outboxstore.Operation) ([]admintype.OutboxChange, error) {
		return o.Assign(ctx, owner, op)
	})
}

func (c *Client) inOutbox(
	events ParkedSelection, invalid error, do func(*outboxstore.Operator, context.Context, outboxstore.Operation) ([]admintype.OutboxChange, error),
) Change[[]admintype.OutboxChange] {
	return listed[admintype.OutboxChange]{
		name:  func(e admintype.OutboxChange) (inbox.Ref, error) { return inbox.Ref{EventID: e.EventID}, e.Err },
		skips: events.EventIDs == nil,
		do: func(ctx context.Context, only []inbox.Ref, by inbox.By, dryRun bool) ([]admintype.OutboxChange, error) {
			operator, err := c.operator(by)
			if err != nil {
				return nil, err
			}
			op := outboxstore.Operation{EventIDs: events.EventIDs, Matching: events.Filter, Expect: exactly(only), Reason: by.Reason, DryRun: dryRun}
			if only != nil {
				op.EventIDs = nil
				for _, ref := range only {
					op.EventIDs = append(op.EventIDs, ref.EventID)
				}
			}
			return do(operator, ctx, op)
		},
	}.change(errors.Join(invalid, events.Filter.Validate()))
}

// PauseSending stops all relays from sending the events of a topic, or of an aggregate in all topics, until ResumeSending. Set only
// the Topic of target, or its AggregateType and AggregateID. Sends in progress finish, and the pause outlasts restarts. If it exists
// already, the error has the kind Conflict.
func (c *Client) PauseSending(target admintype.Pause) Change[struct{}] {
	return c.pauseRelays(target, (*outboxstore.Operator).Pause)
}

// ResumeSending ends a pause. The waiting events are sent in order. Without such a pause, the error has the kind NotFound.
func (c *Client) ResumeSending(target admintype.Pause) Change[struct{}] {
	return c.pauseRelays(target, (*outboxstore.Operator).Resume)
}

func (c *Client) pauseRelays(target admintype.Pause, do func(*outboxstore.Operator, context.Context, admintype.Pause, bool) error) Change[struct{}] {
	return ofOne(target.Validate(), func(ctx context.Context, by inbox.By, dryRun bool) (struct{}, error) {
		operator, err := c.operator(by)
		if err != nil {
			return struct{}{}, err
		}
		pause := target
		pause.Reason = by.Reason
		return struct{}{}, do(operator, ctx, pause, dryRun)
	}, target.String())
}

func (c *Client) operator(by inbox.By) (*outboxstore.Operator, error) {
	operator, err := outboxstore.NewOperator(c.db, outboxstore.OperatorConfig{Schema: c.config.Schema, Actor: by.Actor})
	return operator, kind.Invalid.Mark(err)
}
