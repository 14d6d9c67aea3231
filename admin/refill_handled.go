package admin

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/millrace-go/millrace/admin/internal/refill"
	"github.com/millrace-go/millrace/internal/format/prose"
	"github.com/millrace-go/millrace/internal/reconciliation"
)

// otherType is a key of RefillReport.LeftOut.
const otherType = "other_type"

func (r RefillRequest) validateHandled() error {
	var errs []error
	if r.Handled && (r.Skipped || r.NotReceived || r.New || len(r.Ranges) > 0) {
		errs = append(errs, errors.New("Handled selects events by the time of their effect, so it cannot be combined with offsets, skips, findings or a rebuild"))
	}
	errs = append(errs, validateEventIDs(r.EventIDs))
	switch {
	case !r.Handled && len(r.EventIDs) > 0:
		errs = append(errs, errors.New("EventIDs selects among handled events, so it needs Handled"))
	case !r.Handled && !r.Since.IsZero():
		errs = append(errs, errors.New("Since selects among handled events, so it needs Handled"))
	case !r.Handled && !r.Until.IsZero():
		errs = append(errs, errors.New("Until selects among handled events, so it needs Handled"))
	case r.Handled && r.Until.IsZero():
		errs = append(errs, errors.New("Until is required with Handled: give a time in the past, such as that of the fix"))
	case r.Handled && !r.Since.Before(r.Until):
		errs = append(errs, fmt.Errorf("Since %s is not before Until %s", r.Since.Format(time.RFC3339), r.Until.Format(time.RFC3339)))
	}
	return errors.Join(errs...)
}

// selectHandled returns the ids of the events that took effect in the period, and counts its other rows.
func (p *refillPlan) selectHandled(ctx context.Context) (ids []string, err error) {
	now, err := p.inbox.SelectHandled(ctx, p.request.Since, p.request.Until, p.request.EventIDs)
	if err != nil {
		return nil, err
	}
	if p.request.Until.After(now) {
		return nil, fmt.Errorf("%w: it ends at %s, and the database's time is %s", reconciliation.ErrNotPast,
			p.request.Until.UTC().Format(time.RFC3339Nano), now.UTC().Format(time.RFC3339Nano))
	}
	ids, p.report.LeftOut, err = p.inbox.Period(ctx)
	p.report.Erased = p.report.LeftOut[refill.Erased]
	delete(p.report.LeftOut, refill.Erased)
	return ids, err
}

// checkNamed refuses an id of which the inbox knows nothing. It names those that the period leaves out.
func (p *refillPlan) checkNamed(ctx context.Context) error {
	if len(p.request.EventIDs) == 0 {
		return nil
	}
	unknown, outside, err := p.inbox.Named(ctx)
	if len(outside) > 0 {
		p.warn("These events stay out, because their inbox rows were last changed outside the period: %q.", outside)
	}
	if len(unknown) > 0 {
		return fmt.Errorf("consumer %s has no inbox row of topic %s for %q (\"millrace event trace\" shows the event_id of a UUID): %w",
			p.request.name(), p.request.Topic, unknown, reconciliation.ErrNotFound)
	}
	return err
}

// ofOtherType reports whether the request's type leaves out a handled event. The inbox knows only the types of skips.
func (p *refillPlan) ofOtherType(e refill.Event) bool {
	return p.request.Handled && p.request.Type != "" && e.Type != p.request.Type
}

// recountUnavailable asks the inbox again, because another refill may have taken the events that seem to be missing.
func (p *refillPlan) recountUnavailable(ctx context.Context) error {
	ids, _, err := p.inbox.Period(ctx)
	p.report.Unavailable = int64(len(slices.DeleteFunc(ids, func(id string) bool { return p.found[id] })))
	return err
}

// weighHandled says what a second effect means, and looks for processes that cannot give one.
func (p *refillPlan) weighHandled(ctx context.Context) error {
	p.warn("Consumer %s handles %s once more. Nothing is undone. Its writes repeat, and so does all else that its handler does, such as a mail. "+
		"A recorded call is not made again, but its then runs again. "+
		"A copy that a PoisonQueue has stored stays, and takes effect too if it is sent back.", p.request.name(), prose.Count(p.report.Found, "event"))
	if p.request.Since.IsZero() && len(p.request.EventIDs) == 0 {
		p.warn("The period has no beginning, so it reaches back to the consumer's oldest inbox row.")
	}
	p.warn("Later events of the same keys have already run, and only the selected ones run again. %s A version guard can drop these older events instead.", staleState)
	p.warn("A follow-up is not sent again if the outbox has its id. Derived ids match by position among the events of one type that the handler returns, " +
		"or that it publishes to one topic. The name of cqrs counts as a type. A follow-up without a derived id, as under NoTransaction or from a slice, " +
		"is sent again, and takes effect again downstream.")
	switch kept, near, err := p.inbox.NearRetention(ctx, p.oldest); {
	case err != nil:
		return err
	case near:
		p.warn("The oldest event is from %s, and retention deletes follow-ups after %s, also while refilled events wait. "+
			"A deleted follow-up is sent again, and can take effect twice. Leave out older events, and raise retention.outbox "+
			"(Outbox of retention.Config) in all cleaners until the consumer has finished.", p.oldest.UTC().Format(time.RFC3339), prose.Span(kept))
	}
	return nil
}
