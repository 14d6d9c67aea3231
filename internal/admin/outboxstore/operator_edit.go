package outboxstore

import (
	"context"
	"errors"
	"fmt"
	"maps"

	"github.com/millrace-go/millrace/internal/database/outboxdb"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// Edit changes the topic or the metadata that parked events are sent with. It works in every state except discarded, and requires
// Operation.Reason.
func (o *Operator) Edit(ctx context.Context, edit Edit, op Operation) ([]Change, error) {
	err := edit.Validate()
	if op.Reason == "" {
		err = errors.Join(err, errors.New("Reason is missing"))
	}
	if err != nil {
		return nil, fmt.Errorf("outbox: edit: %w", err)
	}
	return o.operate(ctx, "edit", op, func(t *operatorTarget) error { return t.edit(edit) })
}

func (t *operatorTarget) edit(edit Edit) error {
	if t.before.State == stateDiscarded {
		return fmt.Errorf("%w: it is discarded, which is final", ErrWrongState)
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
	retry := t.before.State == stateRetrying || t.before.State == stateQuarantined
	if edit.Retry != nil {
		retry = *edit.Retry
	}
	if retry {
		return t.retry()
	}
	return nil
}

// Retry makes parked events due at once and resets their attempts. It works on retrying, quarantined and scheduled events. An
// event keeps its place in the order of its key, so later events of the key still wait for it.
//
// A scheduled event has not failed, so Retry sends it early only if you name it or filter by the state "scheduled".
func (o *Operator) Retry(ctx context.Context, op Operation) ([]Change, error) {
	meant := op.EventIDs != nil || op.Matching.State == stateScheduled
	return o.operate(ctx, "retry", op, func(t *operatorTarget) error {
		if t.before.State == stateScheduled && !meant {
			return fmt.Errorf("%w: it is scheduled: to send it early, give its id or select the state scheduled", ErrWrongState)
		}
		return t.retry()
	})
}

func (t *operatorTarget) retry() error {
	switch t.before.State {
	case stateBlocked:
		return fmt.Errorf("%w: it is blocked: %s", ErrWrongState, t.before.Obstacle())
	case stateDiscarded:
		return fmt.Errorf("%w: it is discarded, which is final", ErrWrongState)
	}
	t.after.State, t.after.Attempts, t.dueNow = stateRetrying, 0, true
	return nil
}

// Skip lets the later events of a key pass the event that blocks them. They are sent in order, and the skipped event stays parked
// as quarantined. A later Retry sends it out of order. Skip works on retrying and quarantined events that block their key.
func (o *Operator) Skip(ctx context.Context, op Operation) ([]Change, error) {
	return o.operate(ctx, "skip", op, func(t *operatorTarget) error {
		switch {
		case t.before.State == stateBlocked:
			return fmt.Errorf("%w: it is blocked, so others do not wait for it: %s", ErrWrongState, t.before.Obstacle())
		case !t.before.Blocks:
			return fmt.Errorf("%w: it is %s and nothing waits for it: there is nothing to skip", ErrWrongState, t.before.State)
		}
		t.after.State, t.after.Blocks, t.after.DueAt = stateQuarantined, false, nil
		return nil
	})
}

// Assign records who repairs the parked events. It works in every state. An empty owner removes the assignment.
func (o *Operator) Assign(ctx context.Context, owner string, op Operation) ([]Change, error) {
	if !postgres.IsText(owner) || len(owner) > outboxdb.MaxColumnLength {
		return nil, fmt.Errorf("outbox: assign: %w", errors.New("the owner is too long, or has a NUL byte or invalid UTF-8"))
	}
	return o.operate(ctx, "assign", op, func(t *operatorTarget) error {
		t.after.Owner = owner
		return nil
	})
}
