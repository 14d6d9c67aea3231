package inbox

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/external"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

// ErrNotOpen means that an event cannot be changed any more: it took effect, was skipped, or was closed.
var ErrNotOpen = errors.New("neither dead nor parked nor blocked")

// ErrNotParked means that Retry has left an event alone, because it does not wait for another attempt.
var ErrNotParked = errors.New("not parked")

// ErrCalling means that an event cannot be discarded or corrected now, because handlers.Call is calling another system for it.
var ErrCalling = errors.New("a call is running")

// Operation selects the events that Discard, Assign or Retry changes.
type Operation struct {
	Selection

	// Expect is the number of events that you expect to change. If the number differs, nothing changes and the error is
	// ErrUnexpectedCount. Nil accepts any number.
	Expect *int
	// DryRun only says what would happen. Nothing is locked or written.
	DryRun bool
}

// By says who asks for a change, and why. Both are written to the audit table.
type By struct {
	Actor  string
	Reason string
}

// Validate returns an error that names every invalid field: both are required.
func (b By) Validate() error {
	var errs []error
	if b.Actor == "" || !postgres.IsText(b.Actor) {
		errs = append(errs, errors.New("Actor is empty, or has a NUL byte or invalid UTF-8"))
	}
	if b.Reason == "" || !postgres.IsText(b.Reason) {
		errs = append(errs, errors.New("Reason is empty, or has a NUL byte or invalid UTF-8"))
	}
	return errors.Join(errs...)
}

// MaxSelection limits the length of Selection.Events and the number of events that one Operation changes.
const MaxSelection = 10_000

// Selection selects the events named in Events. If Events is nil, it selects the events that match Filter, by default dead
// letters.
type Selection struct {
	Events []Ref
	// Filter.After and Filter.Limit are ignored.
	Filter Filter
}

// Validate returns an error that names every invalid field.
func (s Selection) Validate() error {
	errs := []error{s.Filter.Validate()}
	if len(s.Events) > MaxSelection {
		errs = append(errs, fmt.Errorf("Events are more than %d", MaxSelection))
	}
	if s.Events != nil && len(s.Events) == 0 {
		errs = append(errs, errors.New("Events is empty"))
	}
	return errors.Join(errs...)
}

// arguments are the parameters of filter.sql, the named consumers and event_ids, and whether the filter selects.
func (s Selection) arguments() []any {
	consumers, eventIDs := refs(s.Events)
	return append(s.Filter.arguments(), pq.Array(consumers), pq.Array(eventIDs), s.Events == nil)
}

// Change is what an operation did, or would do, to one event.
type Change struct {
	Ref
	State string // the state before the operation
	// Err says why the event was not changed: ErrNotFound, ErrNotOpen or ErrNotParked.
	Err error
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

// Discard closes dead, parked or blocked events, so they never take effect. Events that they blocked continue. The rows and their
// content stay, so a later delivery is a duplicate. To give up a whole key, select StateWaiting: its blocked events are then closed
// before the key is released, so none of them is attempted.
//
// Discard writes an audit row for each event. Check Change.Err for events that could not be discarded. It waits up to 10 s while one
// of the events is in a call, and then returns ErrCalling.
//
// It uses one transaction, so an error changes nothing. But a filter with StateWaiting and no Expect takes two. The first discards the
// blocked events, so that none of them begins its call during that wait. If the second fails, Discard returns them with the error.
func (s *Store) Discard(ctx context.Context, op Operation, by By) ([]Change, error) {
	followers, err := s.discardFollowers(ctx, op, by)
	if err != nil {
		return nil, fmt.Errorf("inbox: discard: %w", err)
	}
	changes, err := s.change(ctx, op, by, anyOpen, func(ctx context.Context, tx *sql.Tx, consumers, eventIDs any) ([]changed, error) {
		return s.close(ctx, tx, consumers, eventIDs, "discarded", "", by, "inbox.discard", "{}")
	})
	switch {
	case err != nil && len(followers) > 0:
		return followers, fmt.Errorf("inbox: discard: only the blocked events were discarded (%d): %w", len(followers), err)
	case err != nil:
		return nil, fmt.Errorf("inbox: discard: %w", err)
	}
	return append(changes, followers...), nil
}

// discardFollowers is the first transaction of a Discard that needs two. It returns the events that it has changed.
func (s *Store) discardFollowers(ctx context.Context, op Operation, by By) ([]Change, error) {
	if op.Events != nil || op.Filter.State != StateWaiting || op.Expect != nil || op.DryRun {
		return nil, nil
	}
	changes, err := s.change(ctx, op, by, anyOpen, func(ctx context.Context, tx *sql.Tx, consumers, eventIDs any) ([]changed, error) {
		return postgres.Collect(ctx, tx, (*changed).closed, s.query(closeSQL), consumers, eventIDs, "discarded", "", by.Actor, "inbox.discard", by.Reason, "{}", true)
	})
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
			s.query(assignSQL), consumers, eventIDs, owner, by.Actor, by.Reason)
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
// The try is an ordinary round. It counts towards the limits of Park, and waits for a pause, a rate limit or a circuit breaker. An
// event whose handler or call is running gets no second try, and one that a refill holds keeps its time. An event that waits between two
// attempts may start its round again. Retry uses one transaction and writes an audit row for each event.
func (s *Store) Retry(ctx context.Context, op Operation, by By) ([]Change, error) {
	if state := op.Filter.State; state != "" && state != StateParked && state != StateWaiting {
		return nil, fmt.Errorf("inbox: retry: State %q must be empty, parked or waiting", state)
	}
	op.Filter.State = StateParked
	changes, err := s.change(ctx, op, by, onlyParked, func(ctx context.Context, tx *sql.Tx, consumers, eventIDs any) ([]changed, error) {
		return postgres.Collect(ctx, tx, func(c *changed) []any { return []any{&c.Consumer, &c.EventID, &c.state} },
			s.query(retrySQL), consumers, eventIDs, by.Actor, by.Reason)
	})
	if err != nil {
		return nil, fmt.Errorf("inbox: retry: %w", err)
	}
	if op.Events == nil {
		changes = slices.DeleteFunc(changes, func(c Change) bool { return c.Err != nil })
	}
	return changes, nil
}

// scope says which states an operation changes, and what the other events are told.
type scope struct {
	has     func(state string) bool
	refusal error
}

var (
	anyOpen    = scope{isOpen, ErrNotOpen}
	onlyParked = scope{func(state string) bool { return state == StateParked }, ErrNotParked}
)

// changed is an event an operation has changed.
type changed struct {
	Ref
	state string
	topic string
	hash  []byte // of its record key
}

// closed returns the places for a row of close.sql.
func (c *changed) closed() []any { return []any{&c.Consumer, &c.EventID, &c.state, &c.topic, &c.hash} }

// change applies do to the events of an operation, in one transaction.
func (s *Store) change(
	ctx context.Context, op Operation, by By, within scope, do func(ctx context.Context, tx *sql.Tx, consumers, eventIDs any) ([]changed, error),
) ([]Change, error) {
	if err := errors.Join(op.Validate(), by.Validate()); err != nil {
		return nil, err
	}
	named, err := s.named(ctx, op.Selection)
	if err != nil {
		return nil, err
	}
	consumers, eventIDs := refs(named)
	if op.DryRun {
		return s.changes(ctx, s.db, op, within, named, nil)
	}
	var changes []Change
	err = s.operate(ctx, func(ctx context.Context, tx *sql.Tx) error {
		done, err := do(ctx, tx, pq.Array(consumers), pq.Array(eventIDs))
		if err != nil {
			return err
		}
		changes, err = s.changes(ctx, tx, op, within, named, done)
		return err
	})
	return changes, err
}

// named returns the events of a selection.
func (s *Store) named(ctx context.Context, selection Selection) ([]Ref, error) {
	if selection.Events != nil {
		return selection.Events, nil
	}
	filter := selection.Filter
	filter.After, filter.Limit = Cursor{}, MaxPage
	var named []Ref
	for {
		page, err := s.List(ctx, filter)
		if err != nil {
			return nil, err
		}
		for _, d := range page {
			named = append(named, Ref{d.Consumer, d.EventID})
			filter.After = d.Cursor()
		}
		switch {
		case len(named) > MaxSelection:
			return nil, fmt.Errorf("more than %d events match: narrow it down", MaxSelection)
		case len(page) < MaxPage:
			return named, nil
		}
	}
}

// changes reports the result for each event, or the predicted result in a dry run. It also checks op.Expect.
func (s *Store) changes(ctx context.Context, db postgres.Executor, op Operation, within scope, named []Ref, done []changed) ([]Change, error) {
	consumers, eventIDs := refs(named)
	now, err := postgres.Collect(ctx, db, func(c *changed) []any { return []any{&c.Consumer, &c.EventID, &c.state} },
		s.query(statesSQL), pq.Array(consumers), pq.Array(eventIDs))
	if err != nil {
		return nil, err
	}
	states, before := map[Ref]string{}, map[Ref]string{}
	for _, c := range now {
		states[c.Ref] = c.state
	}
	for _, c := range done {
		before[c.Ref] = c.state
	}
	changes, seen, count := []Change{}, map[Ref]bool{}, 0
	for _, ref := range named {
		if seen[ref] {
			continue
		}
		seen[ref] = true
		change := Change{Ref: ref, State: states[ref]}
		state, ok := before[ref]
		if op.DryRun {
			state = change.State
			ok = within.has(state)
		}
		switch {
		case ok:
			change.State = state
			count++
		case change.State == "":
			change.Err = ErrNotFound
		default:
			change.Err = fmt.Errorf("%w: it is %s", within.refusal, change.State)
		}
		changes = append(changes, change)
	}
	if op.Expect != nil && *op.Expect != count {
		return nil, fmt.Errorf("%w: %d would change, not %d", ErrUnexpectedCount, count, *op.Expect)
	}
	return changes, nil
}

// close gives open events a final state and releases the events that they blocked. detail is extra JSON for the audit row.
func (s *Store) close(
	ctx context.Context, tx *sql.Tx, consumers, eventIDs any, state, correctedBy string, by By, action, detail string,
) ([]changed, error) {
	closed, err := postgres.Collect(ctx, tx, (*changed).closed, s.query(closeSQL), consumers, eventIDs, state, correctedBy, by.Actor, action, by.Reason, detail, false)
	if err != nil {
		return nil, err
	}
	if err := s.refuseCalling(ctx, tx, consumers, eventIDs); err != nil {
		return nil, err
	}
	for _, c := range closed {
		if c.state != StateParked {
			continue
		}
		if err := s.release(ctx, tx, recordKey{c.Consumer, c.topic, c.hash}); err != nil {
			return nil, err
		}
	}
	return closed, nil
}

// refuseCalling returns ErrCalling if one of the events is in a call. The caller has locked their rows, so no other call can begin.
func (s *Store) refuseCalling(ctx context.Context, tx *sql.Tx, consumers, eventIDs any) error {
	calling, err := postgres.Collect(ctx, tx, func(r *Ref) []any { return []any{&r.Consumer, &r.EventID} }, s.query(callingSQL), consumers, eventIDs)
	if err != nil || len(calling) == 0 {
		return err
	}
	return fmt.Errorf("%w for event %q: try again, or pause consumer %q first", ErrCalling, calling[0].EventID, calling[0].Consumer)
}

// operateTries is how often an operation is tried when it loses a race for locks. Such races are expected, because an operation
// locks the rows and keys of many events.
const operateTries = 5

// operate runs f in a transaction, which f's context carries. Time limits keep a frozen process from keeping locks. If f loses a
// race for locks, it runs again. It also runs again for a while after ErrCalling, because the call needs the locks to finish.
func (s *Store) operate(ctx context.Context, f func(ctx context.Context, tx *sql.Tx) error) error {
	limited := postgres.Tx{Idle: postgres.SettleTimeout, Lock: postgres.SettleTimeout, Durable: true, Commit: commit}
	began := time.Now()
	return backoff.Retry(ctx, func() (again bool, err error) {
		for range operateTries {
			err = limited.Run(ctx, s.db, func(tx *sql.Tx) error { return f(event.ContextWithTx(ctx, tx), tx) })
			if !failure.LostRace(err) {
				break
			}
		}
		return errors.Is(err, ErrCalling) && time.Since(began) < external.LeaseTime, err
	})
}
