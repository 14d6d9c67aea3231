package admin

import (
	"cmp"
	"context"
	_ "embed"
	"fmt"
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

const (
	maxList = 1000
	// haltPatience is how long StopJob and CancelJob wait for the process that drives a job.
	haltPatience = 5 * time.Second
)

var (
	//go:embed sql/job_replays.sql
	replaysSQL string
	//go:embed sql/job_repairs.sql
	repairsSQL string
	//go:embed sql/job_refills.sql
	refillsSQL string
	//go:embed sql/job_halt_replay.sql
	haltReplaySQL string
	//go:embed sql/job_halt.sql
	haltSQL string
)

// haltLedgerSQL precedes job_halt.sql for a repair or a refill. The process that drives the job reads the order, so that it can record the
// event that it is sending.
const haltLedgerSQL = `with job as (select $1::uuid as id, {{schema}}.clock() as at)`

// errHalted means that the job has already ended, or that StopJob has found it stopped.
var errHalted = kind.Conflict.New("it is not running")

// Job is one replay, repair, refill or rebuild.
type Job struct {
	ID   string `json:"id"`
	Kind string `json:"kind"` // replay, repair, refill or rebuild
	// State is running, stopping, stopped, cancelling, cancelled or done. A repair or refill whose process is gone is interrupted.
	// It is done once another call has continued it.
	State      string    `json:"state"`
	Subject    string    `json:"subject"` // what it works on, for people
	Actor      string    `json:"actor"`   // who began it, and for which Reason
	Reason     string    `json:"reason"`
	StopReason string    `json:"stop_reason"`
	Driven     bool      `json:"driven"`           // a process works on it
	Total      int64     `json:"total"`            // events
	Done       int64     `json:"done"`             // events that it has passed on; a replay also counts those that it has refused
	Failed     int64     `json:"failed"`           // of Done: events of a replay that became dead letters again
	Skipped    int64     `json:"skipped"`          // of Done: events that a replay has refused, or that their consumer has skipped
	Parked     int64     `json:"parked,omitempty"` // of Done: events of a replay that failed again, and wait for another round
	BeganAt    time.Time `json:"began_at"`
}

// Stoppable reports whether StopJob applies to the job.
func (j Job) Stoppable() bool { return j.State == "running" || j.State == "interrupted" }

// Ended reports whether the job is done or cancelled. CancelJob applies to all others.
func (j Job) Ended() bool { return j.State == "done" || j.State == "cancelled" }

// Jobs returns up to limit jobs, at most 1000. Jobs that have not ended come first, and then the newest.
func (c *Client) Jobs(ctx context.Context, limit int) ([]Job, error) {
	if limit < 1 || limit > maxList {
		return nil, kind.Invalid.Mark(fmt.Errorf("admin: jobs: limit %d is not between 1 and %d", limit, maxList))
	}
	all := []Job{}
	for _, statement := range []string{replaysSQL, repairsSQL, refillsSQL} {
		jobs, err := c.readJobs(ctx, statement, nil, limit)
		if err != nil {
			return nil, fmt.Errorf("admin: jobs: %w", err)
		}
		all = append(all, jobs...)
	}
	slices.SortFunc(all, func(a, b Job) int {
		switch {
		case a.Ended() == b.Ended():
			return cmp.Or(b.BeganAt.Compare(a.BeganAt), cmp.Compare(b.ID, a.ID))
		case a.Ended():
			return 1
		}
		return -1
	})
	return all[:min(len(all), limit)], nil
}

func (c *Client) readJobs(ctx context.Context, statement string, id any, limit int) ([]Job, error) {
	jobs, err := postgres.Collect(ctx, c.db, func(j *Job) []any {
		return []any{&j.ID, &j.Kind, &j.State, &j.Subject, &j.Actor, &j.Reason, &j.StopReason, &j.Driven, &j.Total, &j.Done, &j.Failed, &j.Skipped, &j.BeganAt, &j.Parked}
	}, c.query(statement), id, limit)
	for n := range jobs {
		jobs[n].BeganAt = jobs[n].BeganAt.UTC()
	}
	return jobs, err
}

// findJob needs privileges only on the job's own kind, so a role that repairs can stop its repair.
func (c *Client) findJob(ctx context.Context, id string) (Job, error) {
	parsed, err := uuid.Parse(id)
	if err != nil {
		return Job{}, inbox.ErrNotFound
	}
	missing := inbox.ErrNotFound
	for _, statement := range []string{replaysSQL, repairsSQL, refillsSQL} {
		switch jobs, err := c.readJobs(ctx, statement, parsed.String(), 1); {
		case postgres.State(err) == postgres.InsufficientPrivilege:
			missing = err
		case err != nil:
			return Job{}, err
		case len(jobs) > 0:
			return jobs[0], nil
		}
	}
	return Job{}, missing
}

// StopJob stops a job, in whichever process it runs. Events that it has passed on still take effect. If its process has not reacted
// after 5 s, the report's state is "stopping". If the job is not running, the error has the kind Conflict.
//
// Continue a replay with ContinueReplay, and any other job by applying its Change again. The keys of a stopped refill stay blocked
// for its RefillRequest.Hold, so continue or cancel it before then.
func (c *Client) StopJob(id string) Change[Job] {
	return c.halting(id, "stop", "Its keys stay blocked for an hour. Run its command again, or cancel it, before then.")
}

// CancelJob is like StopJob, but the job cannot be continued. The dead letters that a replay has not reached stay dead.
//
// A refill or rebuild first adds all events of each key that it has begun. It begins every key at its start, so a late cancellation
// leaves out only the events without a key. If no process drives it, Apply does that work. If ctx ends meanwhile, apply it again.
func (c *Client) CancelJob(id string) Change[Job] {
	return c.halting(id, "cancel", "It first adds all events of each key that it has begun, and it begins every key at its start. "+
		"To keep the events from being handled, pause the consumer.")
}

func (c *Client) halting(id, verb, warningOfRefill string) Change[Job] {
	change := ofOne(nil, func(ctx context.Context, by inbox.By, dryRun bool) (Job, error) {
		cancel := verb == "cancel"
		j, err := c.halt(ctx, id, cancel, by, dryRun)
		if err == nil && cancel && !dryRun && j.State == "cancelling" && !j.Driven {
			if err = c.finishRefill(ctx, j.ID); err == nil {
				j, err = c.findJob(ctx, j.ID)
			}
		}
		if err != nil {
			return j, fmt.Errorf("admin: %s job %s: %w", verb, id, err)
		}
		return j, nil
	}, id)
	change.explain = func(_ context.Context, p *Preview[Job]) error {
		if p.Report.Kind == "refill" || p.Report.Kind == "rebuild" {
			p.Warnings = []string{warningOfRefill}
		}
		return nil
	}
	return change
}

func (c *Client) halt(ctx context.Context, id string, cancel bool, by inbox.By, dryRun bool) (Job, error) {
	if err := by.Validate(); err != nil {
		return Job{}, err
	}
	j, err := c.findJob(ctx, id)
	switch {
	case err != nil:
		return j, err
	case j.Ended(), !cancel && !j.Stoppable():
		return j, fmt.Errorf("%w: the %s is %s", errHalted, j.Kind, j.State)
	case dryRun:
		return j, nil
	}
	if j.State != "cancelling" {
		if err := c.order(ctx, j, cancel, by); err != nil {
			return j, err
		}
	}
	for began := time.Now(); ; {
		if j, err = c.findJob(ctx, id); err != nil || !j.Driven || time.Since(began) > haltPatience {
			return j, err
		}
		if err := backoff.Sleep(ctx, haltPatience/100); err != nil {
			return j, err
		}
	}
}

// order writes the order to halt. Its audit action continues the name of the one that began the job.
func (c *Client) order(ctx context.Context, j Job, cancel bool, by inbox.By) error {
	statement, action, table, verb := haltLedgerSQL, "ledger.refill", "refill", ".stop"
	switch j.Kind {
	case "replay":
		statement, action, table = haltReplaySQL, "inbox.replay", j.Kind
	case "repair":
		action, table = "ledger_repair", j.Kind
	}
	if cancel {
		verb = ".cancel"
	}
	n, err := postgres.Affected(postgres.Exec(ctx, c.db, c.query(statement+haltSQL), j.ID, cancel, by.Actor, by.Reason, action+verb, table))
	if err == nil && n == 0 {
		return errHalted
	}
	return err
}
