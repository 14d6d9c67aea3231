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

	"github.com/millrace-go/millrace/admin/admintype"
	public "github.com/millrace-go/millrace/inbox"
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
	admintype.Selection

	// AllOrNone changes nothing and returns confirmation.ErrChanged, unless each selected event can be changed.
	AllOrNone bool
	// DryRun only says what would happen. Nothing is locked or written.
	DryRun bool
}

// selectionArguments returns $1 to $14 of a statement that takes a selection. These are the parameters of filter.sql, the consumers and ids
// of Events, and whether the filter applies.
func selectionArguments(s admintype.Selection) []any {
	consumers, eventIDs := refColumns(s.Events)
	filterApplies := s.Events == nil
	return append(filterArguments(s.Filter), consumers, eventIDs, filterApplies)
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

// Discard closes dead, parked or blocked events, with an audit row for each. Events that they blocked continue. It waits up to 10 s
// while one of the events is in a call, and then returns ErrCalling.
//
// Discard normally uses one transaction, so an error changes nothing. But a filter with StateWaiting takes two. The first discards the
// blocked events, so that none of them can begin a call while Discard waits for the parked one. If the second fails, Discard returns the
// events of the first together with the error.
func (s *Store) Discard(ctx context.Context, op Operation, by inbox.By) ([]admintype.InboxChange, error) {
	followers, err := s.discardFollowers(ctx, op, by)
	if err != nil {
		return nil, failed("discard", err)
	}
	changes, err := s.change(ctx, op, by, anyOpen, func(ctx context.Context, tx *sql.Tx, consumers, eventIDs any) ([]changed, error) {
		return s.closeEvents(ctx, tx, consumers, eventIDs, discardedState, noCorrection, by, discardAction, noAuditDetail)
	})
	if err != nil && len(followers) > 0 {
		err = fmt.Errorf("only the blocked events were discarded (%d): %w", len(followers), err)
	}
	return append(changes, followers...), failed("discard", err)
}

// discardFollowers discards the blocked events of a selection in advance, if Discard needs two transactions. It returns the events
// that it has changed.
func (s *Store) discardFollowers(ctx context.Context, op Operation, by inbox.By) ([]admintype.InboxChange, error) {
	selectsWaiting := op.Events == nil && op.Filter.State == public.StateWaiting
	if !selectsWaiting || op.AllOrNone || op.DryRun {
		return nil, nil
	}
	changes, err := s.change(ctx, op, by, anyOpen, func(ctx context.Context, tx *sql.Tx, consumers, eventIDs any) ([]changed, error) {
		const onlyBlocked = true
		return postgres.Collect(ctx, tx, (*changed).closeColumns, s.SQL(closeSQL),
			consumers, eventIDs, discardedState, noCorrection, by.Actor, discardAction, by.Reason, noAuditDetail, onlyBlocked)
	})
	// The selection also has the parked events, which this statement has left alone. Discard's second transaction reports them.
	return slices.DeleteFunc(changes, leftAlone), err
}

func leftAlone(c admintype.InboxChange) bool { return c.Err != nil }

// Assign records who repairs dead, parked or blocked events, in one transaction and with an audit row for each.
func (s *Store) Assign(ctx context.Context, owner string, op Operation, by inbox.By) ([]admintype.InboxChange, error) {
	if !postgres.IsText(owner) {
		return nil, kind.Invalid.New("inbox: assign: the owner has a NUL byte or invalid UTF-8")
	}
	changes, err := s.change(ctx, op, by, anyOpen, s.updating(assignSQL, owner, by.Actor, by.Reason))
	return changes, failed("assign", err)
}

// Retry makes parked events due, in one transaction and with an audit row for each.
//
// Retry does not change when an event is due if its handler or call is running, or if a refill holds it. But Retry cannot always
// tell that an event waits between two attempts of a round. Such an event may start that round again.
func (s *Store) Retry(ctx context.Context, op Operation, by inbox.By) ([]admintype.InboxChange, error) {
	changes, err := s.change(ctx, op, by, onlyParked, s.updating(retrySQL, by.Actor, by.Reason))
	if op.Events == nil { // an event that has finished since the filter found it is no error
		changes = slices.DeleteFunc(changes, leftAlone)
	}
	return changes, failed("retry", err)
}
