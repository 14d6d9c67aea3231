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
)

const maxJobs = 1000

var (
	//go:embed sql/job_replays.sql
	replaysSQL string
	//go:embed sql/job_repairs.sql
	repairsSQL string
	//go:embed sql/job_refills.sql
	refillsSQL string
)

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
	if limit < 1 || limit > maxJobs {
		return nil, kind.Invalid.Mark(fmt.Errorf("admin: jobs: limit %d is not between 1 and %d", limit, maxJobs))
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
	return jobs, withRemedy(err)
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
