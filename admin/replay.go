package admin

import (
	"context"
	"errors"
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

// ReplayRequest selects the dead letters of a replay, and sets its limits.
type ReplayRequest struct {
	admintype.Selection

	// Override is your reason to replay events that can take effect twice, or fail again. Without it, a replay skips an event that is
	// older than Config.DedupWindow, has reached Config.MaxReplays, repeats an id with another payload, or corrects a poison message.
	Override string
	// PerSecond limits the events released each second. The default is 50, the maximum 1000000.
	PerSecond float64
	// MaxErrorRatio stops the replay when more than this share of at least MinResults events has failed again. The defaults are 0.5
	// and 100. A ratio of 1 never stops.
	MaxErrorRatio float64
	MinResults    int
	// WithoutJob releases the one named event at once. No process has to drive it, and none records its result.
	WithoutJob bool
	// MaxChecked is the largest replay whose preview looks for newer versions, which takes a second for 100,000 events. The default is
	// no limit.
	MaxChecked int64
}

// ReplayReport describes a replay. A preview sets all fields except Job, and Apply only Job.
type ReplayReport struct {
	Job admintype.ReplayJob // empty with WithoutJob

	Parts   []admintype.ReplayPart  // counts of all selected events
	Refused []admintype.ReplayEvent // the first 1000 that are skipped

	// Overtaken counts the events after which a newer version of their aggregate has taken effect, as far as this outbox shows.
	Overtaken       int
	OvertakenEvents []admintype.OvertakenEvent // the first 1000

	digest string
}

// Replay gives dead letters back to their consumer, with the same event_id, payload and headers. Other consumers do not see them.
//
// Apply only stores the list of events as a job, in the order of their failures. Call DriveReplay to work through it, or leave it to
// a process with RunReplays. If nothing is selected, the error has the kind NotFound.
func (c *Client) Replay(request ReplayRequest) Change[ReplayReport] {
	r := replay{c, request.WithoutJob, request.MaxChecked, inboxstore.ReplayRequest{
		Selection: request.Selection, DedupWindow: c.config.DedupWindow, MaxReplays: c.config.MaxReplays, Override: request.Override,
		PerSecond: request.PerSecond, MaxErrorRatio: request.MaxErrorRatio, MinResults: request.MinResults,
	}}
	invalid := r.request.Validate()
	if request.WithoutJob && len(request.Events) != 1 {
		invalid = errors.Join(invalid, errors.New("WithoutJob needs one event in Events"))
	}
	return Change[ReplayReport]{invalid: invalid, preview: r.preview, explain: r.warn, apply: r.apply}
}

// replay is the Change of Client.Replay.
type replay struct {
	*Client
	withoutJob bool
	maxChecked int64
	request    inboxstore.ReplayRequest
}

func (r replay) preview(ctx context.Context) (Preview[ReplayReport], error) {
	plan, err := r.store.PlanReplay(ctx, r.request)
	return Preview[ReplayReport]{
		Count: int64(plan.Count), Confirm: confirmation.Counted(int64(plan.Count), plan.Digest), Errors: plan.Errors,
		Report: ReplayReport{Parts: plan.Parts, Refused: plan.Refused, digest: plan.Digest},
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
	if r.maxChecked > 0 && p.Count > r.maxChecked {
		return nil
	}
	switch events, total, err := r.store.Overtaken(ctx, r.request); {
	case postgres.State(err) == postgres.InsufficientPrivilege:
		warn("Cannot check whether newer versions took effect: %s", err)
	case err != nil:
		return err
	case total > 0:
		p.Report.Overtaken, p.Report.OvertakenEvents = total, events
		e := events[0]
		warn("For %s, the consumer has handled a newer version, such as of %s/%s: event %s has version %d, and %d took effect. "+
			"The replay can overwrite newer data.", prose.Count(total, "event"), e.AggregateType, e.AggregateID, e.EventID, e.Version, e.DoneVersion)
	}
	return nil
}

func (r replay) apply(ctx context.Context, confirm string, by inbox.By) (report ReplayReport, err error) {
	if confirm != Any || r.withoutJob {
		p, err := r.preview(ctx)
		if err != nil {
			return report, err
		}
		if err := confirmation.Check(confirm, p.Confirm); err != nil {
			return report, fmt.Errorf("admin: replay: %w", err)
		}
		if r.withoutJob {
			return report, r.release(ctx, p.Report.Refused, by)
		}
		r.request.Expect, r.request.ExpectDigest = new(int(p.Count)), p.Report.digest // the transaction checks them again
	}
	report.Job, err = r.store.BeginReplay(ctx, r.request, by)
	return report, err
}

// release replays the one named event, unless the preview has refused it.
func (r replay) release(ctx context.Context, refused []admintype.ReplayEvent, by inbox.By) error {
	event := r.request.Events[0]
	if len(refused) > 0 {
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
	return ofOne(inboxstore.ReplayRequest{MaxErrorRatio: maxErrorRatio}.Validate(), func(ctx context.Context, by inbox.By, dryRun bool) (admintype.ReplayJob, error) {
		var ratio *float64
		if maxErrorRatio > 0 {
			ratio = &maxErrorRatio
		}
		job, err := c.store.ReplayJob(ctx, id)
		switch {
		case err != nil:
		case job.State == "done":
			err = fmt.Errorf("admin: continue replay %s: %w: it is done", id, inboxstore.ErrNotStopped)
		case !dryRun:
			if err = c.store.ResumeReplay(ctx, id, ratio, by); err == nil {
				job.State, job.StopReason, job.StoppedBy = "running", "", ""
			}
		}
		return job, err
	}, id)
}

// DriveReplay releases the events of a replay until each has a result, and returns the replay.
//
// If ctx ends, any process can continue the replay. If another process drives it, the error has the kind Conflict. If an operator or
// too many failures have stopped it, the error has the kind Partly.
func (c *Client) DriveReplay(ctx context.Context, id string) (admintype.ReplayJob, error) {
	return c.replayer.Drive(ctx, id)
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
func (c *Client) RunReplays(ctx context.Context) {
	replayer, err := c.newReplayer() // a Replayer runs only once
	if err != nil {
		c.logger.Error("Cannot drive replays", err, nil)
		return
	}
	replayer.Run(ctx)
}

func (c *Client) newReplayer() (*inboxstore.Replayer, error) {
	return inboxstore.NewReplayer(c.db, inboxstore.ReplayerConfig{Schema: c.config.Schema, MaxInFlight: c.config.MaxInFlight}, c.logger)
}

// ReplayJob returns a replay with its counts.
func (c *Client) ReplayJob(ctx context.Context, id string) (admintype.ReplayJob, error) {
	return c.store.ReplayJob(ctx, id)
}

// ReplayEvents returns up to limit events of a replay with their results, from the first whose N is above after. The limit is 1 to 1000.
func (c *Client) ReplayEvents(ctx context.Context, id string, after int64, limit int) ([]admintype.ReplayEvent, error) {
	return c.store.ReplayEvents(ctx, id, after, limit)
}
