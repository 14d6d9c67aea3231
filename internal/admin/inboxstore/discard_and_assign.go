package inboxstore

// This file has the operations that change a selection of events: Discard, Assign and Retry. Each gives its own statement to
// Store.change, which does the rest (change.go). An event is open while it can still take effect: it is dead, parked or
// blocked. To close it is to give it a final state.

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"slices"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
)

// ErrNotOpen means that an event cannot be changed any more: it took effect, was skipped, or was closed.
var ErrNotOpen = kind.Conflict.New("neither dead nor parked nor blocked")

// ErrNotParked means that Retry has left an event alone, because it does not wait for another attempt.
var ErrNotParked = kind.Conflict.New("not parked")

// ErrCalling means that an event cannot be discarded or corrected now, because handlers.Call is calling another system for it.
var ErrCalling = kind.Conflict.New("a call is running")

// Operation selects the events that Discard, Assign or Retry changes.
type Operation struct {
	Selection

	// Expect is the number of events that you expect to change. If the number differs, nothing changes and the error is
	// ErrUnexpectedCount. Nil accepts any number.
	Expect *int
	// DryRun only says what would happen. Nothing is locked or written.
	DryRun bool
}

// selectionArguments returns $1 to $14 of a statement that takes a selection. These are the parameters of filter.sql, the consumers and ids
// of Events, and whether the filter applies.
func selectionArguments(s Selection) []any {
	consumers, eventIDs := refColumns(s.Events)
	filterApplies := s.Events == nil
	return append(filterArguments(s.Filter), pq.Array(consumers), pq.Array(eventIDs), filterApplies)
}

var (
	//go:embed sql/close.sql
	closeSQL string
	//go:embed sql/assign.sql
	assignSQL string
	//go:embed sql/retry.sql
	retrySQL string
	//go:embed sql/states.sql
	statesSQL string
	//go:embed sql/calling.sql
	callingSQL string
)

// A discard passes these values to close.sql, which also serves corrections.
const (
	discardedState = "discarded"
	noCorrection   = ""              // no other event takes the place of a discarded one
	discardAction  = "inbox.discard" // the action of the audit row
	noAuditDetail  = "{}"
)

// Discard closes dead, parked or blocked events, so they never take effect. Events that they blocked continue. The rows and their
// content stay, so a later delivery is a duplicate. To give up a whole key, select StateWaiting: its blocked events are then closed
// before the key is released, so none of them is attempted.
//
// Discard writes an audit row for each event. Check Change.Err for events that could not be discarded. It waits up to 10 s while one
// of the events is in a call, and then returns ErrCalling.
//
// Discard normally uses one transaction, so an error changes nothing. But a filter with StateWaiting and no Expect takes two. The
// first discards the blocked events, so that none of them can begin a call while Discard waits for the parked one. If the second
// fails, Discard returns the events of the first together with the error.
func (s *Store) Discard(ctx context.Context, op Operation, by By) ([]Change, error) {
	followers, err := s.discardFollowers(ctx, op, by)
	if err != nil {
		return nil, fmt.Errorf("inbox: discard: %w", err)
	}
	changes, err := s.change(ctx, op, by, anyOpen, func(ctx context.Context, tx *sql.Tx, consumers, eventIDs any) ([]changed, error) {
		return s.closeEvents(ctx, tx, consumers, eventIDs, discardedState, noCorrection, by, discardAction, noAuditDetail)
	})
	switch {
	case err != nil && len(followers) > 0:
		return followers, fmt.Errorf("inbox: discard: only the blocked events were discarded (%d): %w", len(followers), err)
	case err != nil:
		return nil, fmt.Errorf("inbox: discard: %w", err)
	}
	return append(changes, followers...), nil
}

// discardFollowers discards the blocked events of a selection in advance, if Discard needs two transactions. It returns the events
// that it has changed.
func (s *Store) discardFollowers(ctx context.Context, op Operation, by By) ([]Change, error) {
	selectsWaiting := op.Events == nil && op.Filter.State == StateWaiting
	allOrNothing := op.Expect != nil
	if !selectsWaiting || allOrNothing || op.DryRun {
		return nil, nil
	}
	changes, err := s.change(ctx, op, by, anyOpen, func(ctx context.Context, tx *sql.Tx, consumers, eventIDs any) ([]changed, error) {
		const onlyBlocked = true
		return postgres.Collect(ctx, tx, (*changed).closeColumns, s.SQL(closeSQL),
			consumers, eventIDs, discardedState, noCorrection, by.Actor, discardAction, by.Reason, noAuditDetail, onlyBlocked)
	})
	// The selection also has the parked events, which this statement has left alone. Discard's second transaction reports them.
	return slices.DeleteFunc(changes, func(c Change) bool { return c.Err != nil }), err
}

// Assign records who repairs dead, parked or blocked events. An empty owner removes the assignment.
//
// Assign uses one transaction and writes an audit row for each event. Check Change.Err for events that could not be assigned.
func (s *Store) Assign(ctx context.Context, owner string, op Operation, by By) ([]Change, error) {
	if !postgres.IsText(owner) {
		return nil, fmt.Errorf("inbox: assign: the owner has a NUL byte or invalid UTF-8")
	}
	changes, err := s.change(ctx, op, by, anyOpen, func(ctx context.Context, tx *sql.Tx, consumers, eventIDs any) ([]changed, error) {
		return postgres.Collect(ctx, tx, func(c *changed) []any { return []any{&c.Consumer, &c.EventID, &c.state} },
			s.SQL(assignSQL), consumers, eventIDs, owner, by.Actor, by.Reason)
	})
	if err != nil {
		return nil, fmt.Errorf("inbox: assign: %w", err)
	}
	return changes, nil
}

// Retry makes parked events due, so that their consumer tries them now. A filter selects only parked events: its State must be
// empty, StateParked or StateWaiting. Blocked events keep their order, and follow the parked event of their key. An event that
// finishes meanwhile no longer matches the filter, so the result leaves it out.
//
// The try is an ordinary round. It counts towards the limits of Park, and still waits for a consumer's pause, a rate limit or a
// circuit breaker.
//
// Retry does not change when an event is due if its handler or call is running, or if a refill holds it. But Retry cannot always
// tell that an event waits between two attempts of a round. Such an event may start that round again.
//
// Retry uses one transaction and writes an audit row for each event.
func (s *Store) Retry(ctx context.Context, op Operation, by By) ([]Change, error) {
	state := op.Filter.State
	canMeanParked := state == "" || state == inbox.StateParked || state == StateWaiting
	if !canMeanParked {
		return nil, fmt.Errorf("inbox: retry: State %q must be empty, parked or waiting", state)
	}
	op.Filter.State = inbox.StateParked
	changes, err := s.change(ctx, op, by, onlyParked, func(ctx context.Context, tx *sql.Tx, consumers, eventIDs any) ([]changed, error) {
		return postgres.Collect(ctx, tx, func(c *changed) []any { return []any{&c.Consumer, &c.EventID, &c.state} },
			s.SQL(retrySQL), consumers, eventIDs, by.Actor, by.Reason)
	})
	if err != nil {
		return nil, fmt.Errorf("inbox: retry: %w", err)
	}
	if op.Events == nil { // an event that has finished since the filter found it is no error
		changes = slices.DeleteFunc(changes, func(c Change) bool { return c.Err != nil })
	}
	return changes, nil
}
