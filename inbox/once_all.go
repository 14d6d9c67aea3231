package inbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/admission"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/guard"
)

// OnceAll runs one effect for several events of a consumer, in the transaction that writes their inbox rows. The effect gets the
// indexes of the events that are no duplicates, and is not called if there are none. Most programs use handlers.Event.OnSlice.
//
// Without an error, each outcome is Applied or Duplicate. After an error, pass the events to Once, or try fewer of them. The error
// says nothing about any single event, so do not count it as an attempt. One error comes with outcomes: after ErrBlocked, the events
// that only Once can settle are Blocked. They have a blocked key or a mismatched payload, and the effect has not run.
//
// The events need different ids, and must not be returned. Either none is replayed, or all are and have one topic. A replayed event
// whose claim has ended is Blocked. The effect waits for locks as briefly as in a Batch, and must neither commit nor roll back. A
// panic rolls back and becomes an error.
func (s *Store) OnceAll(ctx context.Context, events []Event, limits Limits, effect func(ctx context.Context, tx *sql.Tx, fresh []int) error) ([]Outcome, error) {
	if err := errors.Join(validateAll(events), limits.Validate()); err != nil {
		return nil, fmt.Errorf("inbox: %w", err)
	}
	if len(events) == 0 {
		return nil, nil
	}
	limits.setDefaults()
	due := limits.handlerTime(ctx)
	if limits.IdleTimeout == 0 {
		limits.IdleTimeout = due + idleMargin
	}
	members, room := make([]*member, len(events)), make([]member, len(events))
	for i, e := range events {
		room[i] = member{ctx: ctx, event: e, due: due}
		members[i] = &room[i]
	}
	t := &sharedTx{effectTx: effectTx{store: s, limits: limits}}
	t.ctx, t.cancel = context.WithCancel(context.WithoutCancel(ctx))
	defer t.end()
	detach := context.AfterFunc(ctx, t.cancel) // until the events are taken, as in Once
	defer detach()
	if err := t.begin(&events[0], admission.Terms{}); err != nil {
		return nil, err
	}
	take := t.take
	if events[0].Replayed {
		take = t.takeWaiting
	}
	taken, err := take(members)
	if err != nil {
		return nil, infrastructure("take events", err)
	}
	if !detach() {
		return nil, infrastructure("take events", context.Cause(ctx))
	}
	outcomes, fresh := sortOut(members, taken)
	if slices.Contains(outcomes, Blocked) {
		return outcomes, infrastructure("take events", ErrBlocked)
	}
	t.extend(limits.IdleTimeout)
	defer t.releaseTakenAfterwards()
	if err := t.applyAll(taken, func(ctx context.Context, tx *sql.Tx) error { return effect(ctx, tx, fresh) }); err != nil {
		return nil, err
	}
	return outcomes, nil
}

func validateAll(events []Event) error {
	ids := make(map[string]bool, len(events))
	for _, e := range events {
		if err := e.Validate(); err != nil {
			return err
		}
		first := &events[0]
		unlike := e.Consumer != first.Consumer || e.Replayed != first.Replayed || e.Replayed && e.Delivery.Topic != first.Delivery.Topic
		if ids[e.ID] || unlike || e.Returned != (Returned{}) {
			return fmt.Errorf("%w: event %q is repeated, returned, or not of the same consumer and source as the first: pass it to Once", event.ErrInvalid, e.ID)
		}
		ids[e.ID] = true
	}
	return nil
}

// sortOut returns the outcome that each member has if the transaction commits, and the indexes of the taken members.
func sortOut(members, taken []*member) (outcomes []Outcome, fresh []int) {
	outcomes, fresh = make([]Outcome, len(members)), make([]int, 0, len(taken))
	for i, m := range members {
		switch {
		case len(fresh) < len(taken) && m == taken[len(fresh)]:
			outcomes[i], fresh = Applied, append(fresh, i)
		case m.outcome == Duplicate:
			outcomes[i] = Duplicate
		default:
			outcomes[i] = Blocked
		}
	}
	return outcomes, fresh
}

// applyAll runs the one effect of the taken members, and commits.
func (t *sharedTx) applyAll(taken []*member, effect func(ctx context.Context, tx *sql.Tx) error) (err error) {
	if len(taken) > 0 {
		first := taken[0]
		run := t.newRun(first.ctx, &first.event, first.due)
		defer run.done()
		_, err = t.returned(run, guard.Contained(func() error { return effect(&run.watch, t.tx) }))
		t.queues, first.later = []*queue{&run.later}, &run.later
		for _, m := range taken {
			m.wrote = true
			if err == nil {
				m.outcome = Applied
			}
		}
		// After the statement ROLLBACK there is no culprit, because the writes of any event may have committed by themselves.
		if postgres.Done(t.tx) {
			t.culprit = first
		}
	}
	t.held.Release()
	if err == nil {
		err = t.commit(taken)
	}
	if err != nil && (!t.committing || t.unsafe) {
		return t.abandon(taken, err)
	}
	return err
}
