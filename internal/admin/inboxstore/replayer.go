package inboxstore

// To drive a replay is to work through its events, which replay_run.go does. This file finds the replays that no process
// drives, and holds the lease that keeps other processes away meanwhile.

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/database/lease"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/process/outage"
)

// maxDriven is how many replays one Run drives at a time.
const maxDriven = 16

var (
	//go:embed sql/replay_unfinished.sql
	replayUnfinishedSQL string
	//go:embed sql/replay_claim.sql
	replayClaimSQL string
	//go:embed sql/replay_end.sql
	replayEndSQL string
)

var (
	// ErrReplayHeld means that another process drives the replay.
	ErrReplayHeld = kind.Conflict.New("another process drives the replay")
	// ErrReplayStopped means that a replay was stopped, by an operator or because too many of its events failed.
	// Store.ResumeReplay continues it.
	ErrReplayStopped = kind.Partly.New("the replay has stopped")
)

// Replayer drives replays: it releases their events to the consumers' Subscribers and records each result. A lease in the database
// gives each replay to one process at a time.
type Replayer struct {
	store  *Store
	config ReplayerConfig
}

// ReplayerConfig sets the pace of a Replayer. The zero value is ready for production.
type ReplayerConfig struct {
	MaxInFlight    int           // see admin.Config
	PollInterval   time.Duration // between two looks for results
	SearchInterval time.Duration // between two looks for replays that no process drives
	Lease          time.Duration // how long a replay waits after its process has died
}

// Replayer returns a Replayer for the store's replays.
func (s *Store) Replayer(c ReplayerConfig) *Replayer {
	c.PollInterval = cmp.Or(c.PollInterval, 200*time.Millisecond)
	c.MaxInFlight = cmp.Or(c.MaxInFlight, 100)
	c.Lease = cmp.Or(c.Lease, 30*time.Second)
	c.SearchInterval = cmp.Or(c.SearchInterval, 5*time.Second)
	return &Replayer{store: s, config: c}
}

// Run drives every replay whose lease is free, each on a goroutine of its own. It keeps trying during a database outage. When ctx ends,
// it gives its leases back and returns, so other processes can continue at once.
func (r *Replayer) Run(ctx context.Context, logger watermill.LoggerAdapter) {
	var (
		driving errgroup.Group
		driven  sync.Map // the ids of the replays that have a goroutine
		failing outage.Log
	)
	driving.SetLimit(maxDriven)
	defer func() { _ = driving.Wait() }() // driveAndLog has logged the errors
	for wait := time.Duration(0); backoff.Sleep(ctx, wait) == nil; wait = r.config.SearchInterval {
		// Attend ends the query if the database stops answering.
		ids, err := postgres.Attend(ctx, func(ctx context.Context) ([]string, error) {
			return postgres.Collect(ctx, r.store.db, func(id *string) []any { return []any{id} }, r.store.SQL(replayUnfinishedSQL), maxDriven)
		}, r.store.db)
		if ctx.Err() != nil {
			return
		}
		failing.Note(logger, replaysUnreadable, err)
		for _, id := range ids {
			driving.TryGo(func() error {
				if _, isDriven := driven.LoadOrStore(id, true); !isDriven {
					r.driveAndLog(ctx, id, logger)
					driven.Delete(id)
				}
				return nil
			})
		}
	}
}

// driveAndLog drives one replay for Run. It logs the result, because no caller receives it.
func (r *Replayer) driveAndLog(ctx context.Context, id string, logger watermill.LoggerAdapter) {
	fields := watermill.LogFields{"replay_id": id}
	logger.Info("Replay is taken up", fields)
	job, err := r.Drive(ctx, id)
	switch {
	case ctx.Err() != nil, errors.Is(err, ErrReplayHeld): // another process continues the replay
	case job.StoppedBy != "":
		logger.Info("Replay is ended by an operator", fields.Add(watermill.LogFields{"actor": job.StoppedBy, "state": job.State}))
	case errors.Is(err, ErrReplayStopped):
		logger.Error("Replay has stopped", err, fields)
	case err != nil:
		logger.Error("Replay is interrupted and will be taken up again", err, fields)
	default:
		logger.Info("Replay is done", fields.Add(watermill.LogFields{
			"replayed": job.Done, "failed": job.Failed, "skipped": job.Skipped,
		}))
	}
}

// Drive drives one replay until each event has a result, and returns the replay. For a finished replay it returns at once.
//
// If ctx ends, Drive gives the lease back and returns the context's error. Any process can then continue the replay. Consumers
// still handle the events that were released.
//
// Drive returns ErrNotFound for an unknown id, and ErrReplayHeld while another process drives the replay. It returns
// ErrReplayStopped if an operator has stopped it or too many events have failed, in this call or earlier.
func (r *Replayer) Drive(ctx context.Context, id string) (admintype.ReplayJob, error) {
	// A replay may take hours, so it has no time limit. Attend ends it only if the database stops answering.
	return postgres.Attend(ctx, func(ctx context.Context) (admintype.ReplayJob, error) { return r.driveAndRead(ctx, id) }, r.store.db)
}

// driveAndRead drives a replay if it is running, and returns the replay as it is afterwards.
func (r *Replayer) driveAndRead(ctx context.Context, id string) (admintype.ReplayJob, error) {
	job, err := r.store.ReplayJob(ctx, id)
	if err != nil {
		return admintype.ReplayJob{}, err
	}
	if job.State == "running" {
		err = r.drive(ctx, job.ID)
		reading, cancel := postgres.Settling(ctx) // the caller gets the latest counts even if ctx has ended
		defer cancel()
		read, readErr := r.store.ReplayJob(reading, job.ID)
		if readErr != nil {
			return job, errors.Join(err, readErr)
		}
		job = read
		// An operator's stop takes the lease away, and r.drive then returns the same error as if another process had the replay.
		endedByOperator := job.State != "running" && errors.Is(err, ErrReplayHeld)
		if endedByOperator {
			err = nil
		}
	}
	if err == nil && job.State == "stopped" {
		err = fmt.Errorf("%w: %s", ErrReplayStopped, job.StopReason)
	}
	return job, failed("replay "+job.ID, err)
}

// drive takes the lease, drives the replay and gives the lease back.
func (r *Replayer) drive(ctx context.Context, id string) error {
	run := &replayRun{store: r.store, config: r.config, id: id}
	// The lease is a time in the replay's row. A renewal returns ErrReplayHeld once the lease is lost.
	run.lease = lease.OnRow(r.store.db, r.store.SQL(replayRenewSQL), r.config.Lease, ErrReplayHeld)
	run.lease.ID = id
	// Take the lease, and note its end. The statement returns no row if the replay is not free.
	err := lease.Write(ctx, r.store.db, []any{&run.lease.Until}, r.store.SQL(replayClaimSQL), id, r.config.Lease.Milliseconds())
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return ErrReplayHeld
	case err != nil:
		return err
	}
	state, reason, err := run.run(ctx)
	if err != nil && ctx.Err() != nil {
		err = ctx.Err() // lib/pq has an error of its own for a cancelled statement
	}
	// Store the new state and give the lease back even if ctx has ended, so that another process can continue at once.
	settling, cancel := postgres.Settling(ctx)
	defer cancel()
	endSQL := r.store.SQL(replayEndSQL)
	n, endErr := postgres.Affected(postgres.Exec(settling, r.store.db, endSQL, id, run.lease.Until, state, reason))
	leaseLost := endErr == nil && n == 0
	if leaseLost && err == nil {
		endErr = ErrReplayHeld
	}
	return errors.Join(err, endErr)
}

var replaysUnreadable = outage.Lines{
	Begins: "Cannot search for unfinished replays; trying again",
	Lasts:  "Still cannot search for unfinished replays",
	Ends:   "Unfinished replays are searched for again",
}
