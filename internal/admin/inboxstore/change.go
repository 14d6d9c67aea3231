package inboxstore

// This file has what an operator's changes share: the transaction, the search for the selected events, and the report on each
// event. discard_and_assign.go has the operations themselves.

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/admin/confirmation"
	"github.com/millrace-go/millrace/internal/consumer/external"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

// scope says in which states an operation can change an event.
type scope struct {
	has     func(state string) bool
	refusal error // the Change.Err of an event in another state
}

var (
	anyOpen    = scope{isOpen, ErrNotOpen}
	onlyParked = scope{func(state string) bool { return state == inbox.StateParked }, ErrNotParked}
)

// changed is an event that the statement of an operation has changed.
type changed struct {
	inbox.Ref
	state string // before the change

	// Only close.sql returns the event's key, because only closing an event can release it.
	topic string
	hash  []byte
}

func (c *changed) columns() []any { return []any{&c.Consumer, &c.EventID, &c.state} }

// closeColumns returns the destinations for a row of close.sql.
func (c *changed) closeColumns() []any { return append(c.columns(), &c.topic, &c.hash) }

// step changes events in a transaction. It gets them as two parallel arrays for its statement, and returns those that it has changed.
type step func(ctx context.Context, tx *sql.Tx, consumers, eventIDs any) ([]changed, error)

// updating returns the step of a statement whose further parameters are args.
func (s *Store) updating(statement string, args ...any) step {
	return func(ctx context.Context, tx *sql.Tx, consumers, eventIDs any) ([]changed, error) {
		return postgres.Collect(ctx, tx, (*changed).columns, s.SQL(statement), append([]any{consumers, eventIDs}, args...)...)
	}
}

// change finds the events of an operation, changes them with do in one transaction, and reports the result for each. A dry run does not
// call do. within names the states that do accepts, so that the report can say why another event was left alone.
func (s *Store) change(ctx context.Context, op Operation, by inbox.By, within scope, do step) ([]admintype.InboxChange, error) {
	if err := inbox.ValidateBy(by); err != nil {
		return nil, err
	}
	named, err := s.selectedEvents(ctx, op.Selection)
	if err != nil {
		return nil, err
	}
	consumers, eventIDs := refColumns(named)
	if op.DryRun {
		current, err := postgres.Collect(ctx, s.db, (*changed).columns, s.SQL(statesSQL), consumers, eventIDs)
		if err != nil {
			return nil, err
		}
		predicted := slices.DeleteFunc(slices.Clone(current), func(c changed) bool { return !within.has(c.state) })
		return within.report(named, current, predicted), nil
	}
	var changes []admintype.InboxChange
	err = s.operate(ctx, func(ctx context.Context, tx *sql.Tx) error {
		done, err := do(ctx, tx, consumers, eventIDs)
		if err != nil {
			return err
		}
		if op.AllOrNone && len(done) != len(named) {
			return fmt.Errorf("%w: %d would change, not %d", confirmation.ErrChanged, len(done), len(named))
		}
		current, err := postgres.Collect(ctx, tx, (*changed).columns, s.SQL(statesSQL), consumers, eventIDs)
		changes = within.report(named, current, done)
		return err
	})
	if err != nil {
		return nil, err
	}
	return changes, nil
}

// selectedEvents returns the events that a selection names, or that its filter matches now.
func (s *Store) selectedEvents(ctx context.Context, selection admintype.Selection) (named []inbox.Ref, err error) {
	if selection.Events != nil {
		return selection.Events, nil
	}
	selection.Filter.After = admintype.Cursor{}
	for d, err := range s.All(ctx, selection.Filter, admintype.MaxPage) {
		if err != nil {
			return nil, err
		}
		if len(named) == admintype.MaxSelection {
			return nil, fmt.Errorf("more than %d events match: narrow it down", admintype.MaxSelection)
		}
		named = append(named, inbox.Ref{d.Consumer, d.EventID})
	}
	return named, nil
}

// report returns a Change for each of the named events, without repeats. current has those that have a row, and done those that change.
func (within scope) report(named []inbox.Ref, current, done []changed) []admintype.InboxChange {
	results := map[inbox.Ref]admintype.InboxChange{}
	for _, c := range current {
		results[c.Ref] = admintype.InboxChange{Ref: c.Ref, State: c.state, Err: fmt.Errorf("%w: it is %s", within.refusal, c.state)}
	}
	for _, c := range done {
		results[c.Ref] = admintype.InboxChange{Ref: c.Ref, State: c.state}
	}
	changes := []admintype.InboxChange{}
	seen := map[inbox.Ref]bool{}
	for _, ref := range named {
		change, hasRow := results[ref]
		if !hasRow {
			change = admintype.InboxChange{Ref: ref, Err: inbox.ErrNotFound}
		}
		if !seen[ref] {
			changes = append(changes, change)
		}
		seen[ref] = true
	}
	return changes
}

// closeEvents gives open events the final state "discarded" or "superseded", and releases the keys that they have blocked.
// correctedBy is the id of the correction that supersedes them, or empty. action and detail go into the audit row, detail as JSON.
func (s *Store) closeEvents(
	ctx context.Context, tx *sql.Tx, consumers, eventIDs any, state, correctedBy string, by inbox.By, action, detail string,
) ([]changed, error) {
	const onlyBlocked = false // close dead and parked events too
	closed, err := postgres.Collect(ctx, tx, (*changed).closeColumns, s.SQL(closeSQL),
		consumers, eventIDs, state, correctedBy, by.Actor, action, by.Reason, detail, onlyBlocked)
	if err != nil {
		return nil, err
	}
	if err := s.refuseCalling(ctx, tx, consumers, eventIDs); err != nil {
		return nil, err
	}
	for _, c := range closed {
		if c.state != inbox.StateParked { // only the parked event of a key blocks it
			continue
		}
		if err := s.ReleaseKey(ctx, tx, c.Consumer, c.topic, c.hash); err != nil {
			return nil, err
		}
	}
	return closed, nil
}

// refuseCalling returns ErrCalling if handlers.Call is calling another system for one of the events. The transaction has locked
// their rows, so no other call can begin.
func (s *Store) refuseCalling(ctx context.Context, tx *sql.Tx, consumers, eventIDs any) error {
	calling, err := postgres.Collect(ctx, tx, func(r *inbox.Ref) []any { return []any{&r.Consumer, &r.EventID} }, s.SQL(callingSQL), consumers, eventIDs)
	if err != nil || len(calling) == 0 {
		return err
	}
	return fmt.Errorf("%w for event %q: try again, or pause consumer %q first", ErrCalling, calling[0].EventID, calling[0].Consumer)
}

// operateTries is how often an operation is tried when it loses a race for locks. Such races are expected, because an operation
// locks the rows and keys of many events.
const operateTries = 5

// operate runs f in a transaction, which f's context carries too. The transaction has time limits, so a frozen process cannot keep
// its locks. f may run several times:
//   - After a lost race for locks, it runs again at once, up to operateTries times in all.
//   - After ErrCalling, it runs again after a pause, for as long as the lease of a call lasts. f cannot wait for the call inside the
//     transaction, because the call needs the same locks to finish.
func (s *Store) operate(ctx context.Context, f func(ctx context.Context, tx *sql.Tx) error) error {
	limited := postgres.Tx{Idle: postgres.SettleTimeout, Lock: postgres.SettleTimeout, Durable: true, Commit: inbox.Commit}
	began := time.Now()
	return backoff.Retry(ctx, func() (again bool, err error) {
		for range operateTries {
			err = limited.Run(ctx, s.db, func(tx *sql.Tx) error { return f(event.ContextWithTx(ctx, tx), tx) })
			if !failure.LostRace(err) {
				break
			}
		}
		waitsForCall := errors.Is(err, ErrCalling) && time.Since(began) < external.LeaseTime
		return waitsForCall, err
	})
}

// isOpen reports whether an event in the state may still take effect.
func isOpen(state string) bool {
	return state == inbox.StateParked || state == inbox.StateBlocked || state == inbox.StateDead
}
