package inbox

// This file handles a slice: several events that one effect gets in one call. It borrows the transaction of a Batch (sharedTx), so
// each event is a member. Unlike in a Batch, all members succeed or fail together. once_all_parked.go adds what a slice of parked
// events needs.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/admission"
)

// OnceAll runs one effect for several events of a consumer, in the transaction that writes their inbox rows. The effect gets the
// indexes of the events that are not duplicates, and is not called if there are none.
//
// Without an error, each outcome is Applied or Duplicate. After an error, pass the events to Once, or try fewer of them. The error
// says nothing about any single event, so do not count it as an attempt. One error comes with outcomes: with ErrBlocked, the outcome
// Blocked marks each event that has a blocked key or a mismatched payload, or is a correction. Pass those events to Once. The effect
// has not run.
//
// The events need different ids, and none may have Event.Returned set. Set Event.Replayed for all events or for none. Replayed
// events must all have the same topic. A replayed event that has been finished or claimed again meanwhile gets the outcome Blocked.
//
// The effect waits for locks as briefly as in a Batch, and must neither commit nor roll back. A panic rolls back and becomes an
// error. As in Once, a successful effect is rolled back if Millrace's subscriber has stopped waiting for its handler.
func (s *Store) OnceAll(ctx context.Context, events []Event, limits Limits, effect func(ctx context.Context, tx *sql.Tx, fresh []int) error) ([]Outcome, error) {
	if err := errors.Join(validateAll(events), limits.Validate()); err != nil {
		return nil, fmt.Errorf("inbox: %w", err)
	}
	if len(events) == 0 {
		return nil, nil
	}
	if outcomes := outcomesOfCorrections(events); outcomes != nil {
		return outcomes, infrastructure("take events", ErrBlocked)
	}
	limits.setDefaults()
	budget := limits.budgetLeft(ctx)
	if limits.IdleTimeout == 0 {
		limits.IdleTimeout = budget + idleMargin
	}
	members := membersOf(ctx, events, budget)
	// The transaction must outlive ctx to commit during a shutdown. Until the events are taken, ctx still cancels it, so a shutdown
	// never waits for a connection or a lock.
	const savepoints = false
	t := newSharedTx(s, limits, savepoints)
	t.ctx, t.cancel = context.WithCancel(context.WithoutCancel(ctx))
	defer t.end()
	detach := context.AfterFunc(ctx, t.cancel)
	defer detach()
	t.rows.prepareOpening(members)
	// Without terms, begin checks for no pause, and has no time limit.
	if err := t.begin(&events[0], admission.Terms{}, t.rows.opening); err != nil {
		return nil, err
	}
	taken, err := t.take(members)
	if err != nil {
		return nil, infrastructure("take events", err)
	}
	if !detach() { // ctx has cancelled the transaction meanwhile
		return nil, infrastructure("take events", context.Cause(ctx))
	}
	outcomes, fresh := outcomesOf(members, taken)
	if slices.Contains(outcomes, Blocked) {
		return outcomes, infrastructure("take events", ErrBlocked)
	}
	t.extend(limits.IdleTimeout) // from here on, only this time limit cancels the transaction
	defer t.releaseAfterwards()  // makes the next event of each key due, if the transaction itself could not
	series, done, err := t.effects.applyAsOne(taken, func(ctx context.Context, tx *sql.Tx) error { return effect(ctx, tx, fresh) })
	defer done()
	if err := t.commitOrAbandon(taken, series, err); err != nil { // it also commits the records of duplicates
		return nil, err
	}
	return outcomes, nil
}

// outcomesOfCorrections returns the outcome Blocked for each correction among the events, or nil if there is none.
func outcomesOfCorrections(events []Event) (outcomes []Outcome) {
	for i := range events {
		if !events[i].isCorrection() {
			continue
		}
		if outcomes == nil {
			outcomes = slices.Repeat([]Outcome{Applied}, len(events))
		}
		outcomes[i] = Blocked
	}
	return outcomes
}

// membersOf returns a member for each event. They need no channels, because OnceAll calls the effect itself.
func membersOf(ctx context.Context, events []Event, budget time.Duration) []*member {
	members := make([]*member, len(events))
	storage := make([]member, len(events)) // one allocation for all members
	for i, e := range events {
		storage[i] = member{ctx: ctx, event: e, budget: budget}
		members[i] = &storage[i]
	}
	return members
}

// validateAll checks that the events can share the transaction of OnceAll.
func validateAll(events []Event) error {
	ids := make(map[string]bool, len(events))
	for _, e := range events {
		if err := e.Validate(); err != nil {
			return err
		}
		first := &events[0]
		otherConsumer := e.Consumer != first.Consumer
		otherSource := e.Replayed != first.Replayed
		otherTopic := e.Replayed && e.Delivery.Topic != first.Delivery.Topic // the keys of replayed events are released for one topic
		repeated := ids[e.ID]
		returned := e.Returned != (Returned{})
		if repeated || otherConsumer || otherSource || otherTopic || returned {
			return fmt.Errorf("%w: event %q is repeated, returned, or not of the same consumer and source as the first: pass it to Once", event.ErrInvalid, e.ID)
		}
		ids[e.ID] = true
	}
	return nil
}

// outcomesOf returns the outcome that each member has if the transaction commits. fresh has the indexes of the taken members. The
// list taken must have the same order as members.
func outcomesOf(members, taken []*member) (outcomes []Outcome, fresh []int) {
	outcomes, fresh = make([]Outcome, len(members)), make([]int, 0, len(taken))
	for i, m := range members {
		next := len(fresh) // the index of the first taken member that the loop has not met yet
		switch {
		case next < len(taken) && m == taken[next]:
			outcomes[i] = Applied
			fresh = append(fresh, i)
		case m.outcome == Duplicate:
			outcomes[i] = Duplicate
		default:
			outcomes[i] = Blocked
		}
	}
	return outcomes, fresh
}
