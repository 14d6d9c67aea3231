package admin

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/admin/confirmation"
	"github.com/millrace-go/millrace/internal/admin/inboxstore"
	"github.com/millrace-go/millrace/internal/admin/inspection"
	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/prose"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

// followPoll is how often FollowReplay reads a replay that another process drives.
const followPoll = 500 * time.Millisecond

// ReplayReport describes a replay. A preview sets all fields except Job, and Apply only Job.
type ReplayReport struct {
	Job admintype.ReplayJob // empty with WithoutJob

	Parts   []admintype.ReplayPart  // counts of all selected events
	Refused []admintype.ReplayEvent // the first 1000 that are skipped

	// Overtaken counts the events after which a newer version of their aggregate has taken effect, as far as this outbox shows.
	Overtaken int
}

// Replay gives dead letters back to their consumer, with the same event_id, payload and headers. Other consumers do not see them.
//
// Apply only stores the list of events as a job, in the order of their failures. Call DriveReplay to work through it, or leave it to
// a process with RunReplays. If nothing is selected, the error of Apply has the kind NotFound. A selected event that cannot be
// replayed is no error: the preview lists it in ReplayReport.Refused, and the job skips it.
func (c *Client) Replay(request admintype.ReplayRequest) Change[ReplayReport] {
	r := replay{c, request}
	return Change[ReplayReport]{invalid: request.Validate(), preview: r.preview, explain: r.warn, apply: r.apply}
}

// replay is the Change of Client.Replay.
type replay struct {
	*Client
	request admintype.ReplayRequest
}

func (r replay) preview(ctx context.Context) (Preview[ReplayReport], error) {
	plan, err := r.store.PlanReplay(ctx, r.request)
	return Preview[ReplayReport]{
		Count: int64(plan.Count), Confirm: plan.Confirm, Errors: plan.Errors, Report: ReplayReport{Parts: plan.Parts, Refused: plan.Refused},
	}, err
}

func (r replay) warn(ctx context.Context, p *Preview[ReplayReport]) error {
	p.Warnings = inspection.ReplayWarnings(ctx, r.db, r.config.Schema, p.Report.Parts)
	warn := func(format string, args ...any) { p.Warnings = append(p.Warnings, fmt.Sprintf(format, args...)) }
	if r.request.Override != "" {
		warn("This ignores the limits on age and number of replays. An event older than the dedup window can repeat an effect.")
	}
	// The replay itself needs no privilege on the calls or on the outbox.
	switch unknown, err := r.store.UnknownCalls(ctx, r.request); {
	case postgres.State(err) == postgres.InsufficientPrivilege:
		warn("Cannot check for calls whose outcome is unknown: %s", err)
	case err != nil:
		return err
	case unknown > 0:
		warn("For %s, a call's outcome is unknown. If the provider has forgotten its idempotency key, the replay can repeat its effect. "+
			"See: millrace calls list", prose.Count(unknown, "event"))
	}
	if r.request.MaxChecked > 0 && p.Count > r.request.MaxChecked {
		return nil
	}
	switch events, total, err := r.store.Overtaken(ctx, r.request); {
	case postgres.State(err) == postgres.InsufficientPrivilege:
		warn("Cannot check whether newer versions took effect: %s", err)
	case err != nil:
		return err
	case total > 0:
		p.Report.Overtaken = total
		e := events[0]
		warn("For %s, the consumer has handled a newer version, such as of %s/%s: event %s has version %d, and %d took effect. "+
			"The replay can overwrite newer data.", prose.Count(total, "event"), e.AggregateType, e.AggregateID, e.EventID, e.Version, e.DoneVersion)
	}
	return nil
}

func (r replay) apply(ctx context.Context, confirm string, by inbox.By) (report ReplayReport, err error) {
	if r.request.WithoutJob {
		return report, r.release(ctx, confirm, by)
	}
	report.Job, err = r.store.BeginReplay(ctx, r.request, confirm, by)
	return report, err
}

// release replays the one named event, unless a job would skip it.
func (r replay) release(ctx context.Context, confirm string, by inbox.By) error {
	plan, err := r.store.PlanReplay(ctx, r.request)
	if err := cmp.Or(err, confirmation.Check(confirm, plan.Confirm)); err != nil {
		return err
	}
	event := r.request.Events[0]
	if refused := plan.Refused; len(refused) > 0 {
		why := kind.Conflict.New("it is " + refused[0].Detail + ": to replay it anyway, set Override")
		switch refused[0].Detail {
		case inboxstore.RefusedUnknown:
			why = inbox.ErrNotFound
		case inboxstore.RefusedNotDead:
			why = inbox.ErrNotDead
		}
		return fmt.Errorf("admin: replay event %s of %s: %w", event.EventID, event.Consumer, why)
	}
	if r.request.Override != "" {
		by.Reason = fmt.Sprintf("%s (override: %s)", by.Reason, r.request.Override)
	}
	return r.store.Replay(ctx, event.Consumer, event.EventID, by)
}

// ContinueReplay continues a replay that has stopped, or that waits for a consumer's pause. The count of failures starts again at
// zero. A maxErrorRatio above 0 replaces the replay's own. If the replay needs no continuing, the error has the kind Conflict.
func (c *Client) ContinueReplay(id string, maxErrorRatio float64) Change[admintype.ReplayJob] {
	invalid := admintype.ReplayRequest{MaxErrorRatio: maxErrorRatio}.Validate()
	return ofOne(invalid, func(ctx context.Context, by inbox.By, dryRun bool) (admintype.ReplayJob, error) {
		return c.store.ResumeReplay(ctx, id, maxErrorRatio, by, dryRun)
	}, id)
}

// DriveReplay releases the events of a replay until each has a result, and returns the replay. An event that fails again or is
// skipped is no error, so read the replay's counts.
//
// If ctx ends, any process can continue the replay. If another process drives it, the error has the kind Conflict. If an operator or
// too many failures have stopped it, the error has the kind Partly.
func (c *Client) DriveReplay(ctx context.Context, id string) (admintype.ReplayJob, error) {
	job, err := c.replayer.Drive(ctx, id)
	return job, withRemedy(err)
}

// FollowReplay is like DriveReplay, but only waits for the end of a replay that another process drives.
func (c *Client) FollowReplay(ctx context.Context, id string) (admintype.ReplayJob, error) {
	for {
		job, err := c.ReplayJob(ctx, id)
		switch {
		case err != nil, job.State == "done":
			return job, err
		case job.State == "stopped":
			return job, inboxstore.ErrReplayStopped
		}
		if err := backoff.Sleep(ctx, followPoll); err != nil {
			return job, err
		}
	}
}

// RunReplays drives every replay that no other process drives, until ctx ends. It keeps trying during an outage of the database.
func (c *Client) RunReplays(ctx context.Context) { c.replayer.Run(ctx, c.logger) }

// ReplayJob returns a replay with its counts.
func (c *Client) ReplayJob(ctx context.Context, id string) (admintype.ReplayJob, error) {
	job, err := c.store.ReplayJob(ctx, id)
	return job, withRemedy(err)
}

// ReplayEvents returns up to limit events of a replay with their results, from the first whose N is above after. The limit is 1 to 1000.
func (c *Client) ReplayEvents(ctx context.Context, id string, after int64, limit int) ([]admintype.ReplayEvent, error) {
	events, err := c.store.ReplayEvents(ctx, id, after, limit)
	if err == nil && len(events) == 0 {
		_, err = c.ReplayJob(ctx, id) // tells an unknown replay from the end of a known one
	}
	return events, withRemedy(err)
}
