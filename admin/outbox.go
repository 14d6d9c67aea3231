package admin

import (
	"errors"
	"fmt"
	"maps"

	"github.com/millrace-go/millrace/admin/admintype"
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
	meant := events.EventIDs != nil || events.Filter.State == parkedScheduled
	return c.inOutbox("retry", events, nil, func(t *parkedTarget) error {
		if t.before.State == parkedScheduled && !meant {
			return fmt.Errorf("%w: it is scheduled: to send it early, give its id or select the state scheduled", outboxstore.ErrWrongState)
		}
		return t.retry()
	})
}

func (t *parkedTarget) retry() error {
	switch t.before.State {
	case parkedBlocked:
		return fmt.Errorf("%w: it is blocked: %s", outboxstore.ErrWrongState, t.obstacle())
	case parkedDiscarded:
		return errDiscardIsFinal
	}
	t.after.State, t.after.Attempts, t.dueNow = parkedRetrying, 0, true
	return nil
}

var errDiscardIsFinal = fmt.Errorf("%w: it is discarded, which is final", outboxstore.ErrWrongState)

// obstacle says what a blocked event waits for, and what to do about it.
func (t *parkedTarget) obstacle() string {
	switch p := t.before; {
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
	return c.inOutbox("skip", events, nil, func(t *parkedTarget) error {
		switch {
		case t.before.State == parkedBlocked:
			return fmt.Errorf("%w: it is blocked, so others do not wait for it: %s", outboxstore.ErrWrongState, t.obstacle())
		case !t.before.Blocks:
			return fmt.Errorf("%w: it is %s and nothing waits for it: there is nothing to skip", outboxstore.ErrWrongState, t.before.State)
		}
		t.after.State, t.after.Blocks, t.after.DueAt = parkedQuarantined, false, nil
		return nil
	})
}

// DiscardParked gives up unsent events, which then stop blocking their keys. You cannot undo this. An earlier attempt whose answer was
// lost may have reached the broker.
//
// You can also name events that are pending. Their relay discards these, and Apply waits up to 15 s for that. The event's Err says if
// it was sent first, or if no relay has answered. The request then stays stored.
func (c *Client) DiscardParked(events ParkedSelection) Change[[]admintype.OutboxChange] {
	return c.inOutbox(outboxDiscard, events, nil, func(t *parkedTarget) error {
		if t.before.State == parkedDiscarded {
			return fmt.Errorf("%w: it is discarded already", outboxstore.ErrWrongState)
		}
		t.after.State, t.after.Blocks, t.after.DueAt = parkedDiscarded, false, nil
		return nil
	})
}

// EditParked changes the topic or the metadata that parked events are sent with. It works in every state except discarded, and Apply
// requires a reason.
func (c *Client) EditParked(events ParkedSelection, edit admintype.Edit) Change[[]admintype.OutboxChange] {
	return c.inOutbox(outboxEdit, events, edit.Validate(), func(t *parkedTarget) error {
		if t.before.State == parkedDiscarded {
			return errDiscardIsFinal
		}
		if edit.Topic != "" {
			t.after.TopicOverride = edit.Topic
			if edit.Topic == t.before.Topic {
				t.after.TopicOverride = ""
			}
		}
		if t.after.MetadataOverride == nil {
			t.after.MetadataOverride = map[string]*string{}
		}
		maps.Copy(t.after.MetadataOverride, edit.Metadata)
		retry := t.before.State == parkedRetrying || t.before.State == parkedQuarantined
		if edit.Retry != nil {
			retry = *edit.Retry
		}
		if retry {
			return t.retry()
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
	return c.inOutbox("assign", events, invalid, func(t *parkedTarget) error {
		t.after.Owner = owner
		return nil
	})
}

// The states of a parked event, as outbox_parked stores them.
const (
	parkedScheduled   = "scheduled"
	parkedRetrying    = "retrying"
	parkedBlocked     = "blocked"
	parkedQuarantined = "quarantined"
	parkedDiscarded   = "discarded"
)
