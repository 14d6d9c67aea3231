package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/confirmation"
	"github.com/millrace-go/millrace/internal/base/kind"
)

// Change is a change that you can preview and apply. A Client makes it, without contacting the database. R is its report.
//
// A Change keeps no state. So another process can make the same Change, and apply it with the Confirm of your preview.
type Change[R any] struct {
	invalid error
	preview func(context.Context) (Preview[R], error)
	apply   func(ctx context.Context, confirm string, by inbox.By) (R, error)

	// explain is optional. It adds warnings and counts of errors to a preview. Apply never calls it, because it can be slow.
	explain func(context.Context, *Preview[R]) error
}

// Preview says what a Change would do.
type Preview[R any] struct {
	// Count is how many events would change. It is 1 for a correction, a pause or a job.
	Count int64
	// Confirm identifies those events. Pass it to Apply. The command takes it as --confirm.
	Confirm string
	// Warnings say how the change can do harm, or miss its aim.
	Warnings []string
	// Errors counts the last errors of a consumer's selected events, the most frequent first.
	Errors []admintype.ErrorCount
	// Unchanged is the error that Apply would return for selected events that it cannot change, or nil.
	Unchanged error
	// Report has the details, in the form that Apply returns.
	Report R
}

// Any makes Apply change whatever is selected at that moment, as --yes does for the command.
const Any = confirmation.Any

// Preview checks the change and says what it would do. It leaves the database as it is.
func (c Change[R]) Preview(ctx context.Context) (Preview[R], error) {
	if c.invalid != nil {
		return Preview[R]{}, invalidError(c.invalid)
	}
	p, err := c.preview(ctx)
	if err == nil && c.explain != nil {
		err = c.explain(ctx, &p)
	}
	return p, withRemedy(err)
}

// Apply makes the change, and records by in the audit. confirm is the Confirm of a preview, or Any.
//
// If other events are selected now than in that preview, even as many, Apply changes nothing and returns ErrChanged. After an
// error of the kind Partly, the report says what was done.
func (c Change[R]) Apply(ctx context.Context, confirm string, by inbox.By) (report R, err error) {
	if c.invalid != nil {
		return report, invalidError(c.invalid)
	}
	report, err = c.apply(ctx, confirm, by)
	return report, withRemedy(err)
}

// previewer is the author of a dry run, which stores nothing.
func previewer() inbox.By { return inbox.By{Actor: "preview", Reason: "preview"} }

// ofOne makes the Change of one thing that the names identify. do makes the change, or with dryRun only checks it.
func ofOne[R any](invalid error, do func(ctx context.Context, by inbox.By, dryRun bool) (R, error), names ...string) Change[R] {
	current := confirmation.Counted(1, names...)
	return Change[R]{
		invalid: invalid,
		preview: func(ctx context.Context) (Preview[R], error) {
			report, err := do(ctx, previewer(), true)
			return Preview[R]{Count: 1, Confirm: current, Report: report}, err
		},
		apply: func(ctx context.Context, confirm string, by inbox.By) (report R, err error) {
			if err := confirmation.Check(confirm, current); err != nil {
				return report, fmt.Errorf("admin: %w", err)
			}
			return do(ctx, by, false)
		},
	}
}

// listed is a change that reports on each of its events, as an E.
type listed[E any] struct {
	// name returns an event's consumer, which the outbox lacks, and its id. The error says why it stays unchanged.
	name func(E) (inbox.Ref, error)
	// do changes all events of only, or none. If only is nil, it changes those that are selected.
	do func(ctx context.Context, only []inbox.Ref, by inbox.By, dryRun bool) ([]E, error)
	// skips means that an event which cannot be changed is no error.
	skips bool
}

func (l listed[E]) change(invalid error) Change[[]E] {
	return Change[[]E]{invalid: invalid, preview: l.preview, apply: l.apply}
}

func (l listed[E]) preview(ctx context.Context) (Preview[[]E], error) {
	events, err := l.do(ctx, nil, previewer(), true)
	var set confirmation.Set
	changing, unchanged := l.split(events)
	for _, ref := range changing {
		set.Add(ref.Consumer, ref.EventID)
	}
	return Preview[[]E]{Count: int64(len(changing)), Confirm: set.String(), Unchanged: unchanged, Report: events}, err
}

func (l listed[E]) apply(ctx context.Context, confirm string, by inbox.By) ([]E, error) {
	var events []E
	var err error
	if confirm == Any {
		events, err = l.do(ctx, nil, by, false)
	} else {
		events, err = l.applyConfirmed(ctx, confirm, by)
	}
	if err != nil && len(events) > 0 {
		err = fmt.Errorf("%w: %w", kind.Partly, err)
	}
	_, unchanged := l.split(events)
	return events, errors.Join(err, unchanged)
}

// applyConfirmed changes the previewed events by name, so that none can enter the selection after the check.
func (l listed[E]) applyConfirmed(ctx context.Context, confirm string, by inbox.By) ([]E, error) {
	p, err := l.preview(ctx)
	if err != nil {
		return nil, err
	}
	if err := confirmation.Check(confirm, p.Confirm); err != nil {
		return nil, fmt.Errorf("admin: %w", err)
	}
	only, _ := l.split(p.Report)
	if len(only) == 0 {
		return p.Report, nil
	}
	done, err := l.do(ctx, only, by, false) // in the order of only
	if err != nil {
		return nil, err
	}
	for n, e := range p.Report {
		if _, err := l.name(e); err == nil {
			p.Report[n], done = done[0], done[1:]
		}
	}
	return p.Report, nil
}

// split returns the events that change, and one error for the others.
func (l listed[E]) split(events []E) (changing []inbox.Ref, unchanged error) {
	var errs []error
	for _, e := range events {
		if ref, err := l.name(e); err == nil {
			changing = append(changing, ref)
		} else if !l.skips {
			errs = append(errs, fmt.Errorf("event %s: %w", ref.EventID, err))
		}
	}
	if len(changing) > 0 && len(errs) > 0 {
		errs = slices.Insert(errs, 0, error(kind.Partly))
	}
	return changing, errors.Join(errs...)
}
