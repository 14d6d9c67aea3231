package admin

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/reconciliation"
)

const (
	// haltPatience is how long StopJob and CancelJob wait for the process that drives a job.
	haltPatience = 5 * time.Second
	// haltPoll is how often a repair or a refill looks for an operator's order to halt.
	haltPoll = 250 * time.Millisecond
)

var (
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
		if err := c.orderHalt(ctx, j, cancel, by); err != nil {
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

// orderHalt writes the order to halt. Its audit action continues the name of the one that began the job.
func (c *Client) orderHalt(ctx context.Context, j Job, cancel bool, by inbox.By) error {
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

// untilHalted runs work, and ends its context when order returns a row of job_halt. The orders are read on another goroutine, so
// they also reach work that waits for the broker.
func (c *Client) untilHalted(ctx context.Context, work func(context.Context) error, order func(context.Context) postgres.Row) error {
	working, halt := context.WithCancelCause(ctx)
	var watching sync.WaitGroup
	watching.Go(func() {
		for failing := false; backoff.Sleep(working, haltPoll) == nil; {
			var cancel bool
			var actor, reason string
			err := order(working).Scan(&cancel, &actor, &reason)
			switch {
			case err == nil && cancel:
				halt(fmt.Errorf("%w by %s: %s", reconciliation.ErrCancelled, actor, reason))
			case err == nil:
				halt(fmt.Errorf("%w by %s: %s", reconciliation.ErrStopped, actor, reason))
			case !errors.Is(err, sql.ErrNoRows) && working.Err() == nil && !failing:
				c.logger.Error("Cannot read whether the job is to stop; trying again", err, nil)
			}
			failing = !errors.Is(err, sql.ErrNoRows)
		}
	})
	err := work(working)
	halt(nil)
	watching.Wait()
	if cause := context.Cause(working); err != nil && (errors.Is(cause, reconciliation.ErrStopped) || errors.Is(cause, reconciliation.ErrCancelled)) {
		return cause
	}
	return err
}
