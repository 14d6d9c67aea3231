package ledger

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/loop"
	"github.com/millrace-go/millrace/internal/process/outage"
	"github.com/millrace-go/millrace/internal/reconciliation"
)

//go:embed sql/schedule_age.sql
var scheduleAgeSQL string

// scheduleRetry is the longest time for which a Schedule does not look whether a run is due.
const scheduleRetry = time.Minute

// Schedule makes one incremental run every interval, no matter how many processes have a Schedule. It is safe for concurrent use.
type Schedule struct {
	ledger   *Ledger
	interval time.Duration
	logger   watermill.LoggerAdapter
	loop     *loop.Loop

	mu    sync.Mutex
	stats ScheduleStats
}

// NewSchedule returns a Schedule for l. The interval is the time from the end of a run to the start of the next; zero or less means
// 1 hour. A nil logger logs nothing.
func NewSchedule(l *Ledger, interval time.Duration, logger watermill.LoggerAdapter) *Schedule {
	if interval <= 0 {
		interval = time.Hour
	}
	if logger == nil {
		logger = watermill.NopLogger{}
	}
	return &Schedule{ledger: l, interval: interval, logger: logger, loop: loop.New()}
}

// Run starts a run when the newest one with its sources, targets and peers ended an interval ago, or before the database last started. It
// finishes interrupted runs, and retries after outages. When ctx ends or Close is called, it interrupts the current run cleanly and
// returns.
func (s *Schedule) Run(ctx context.Context) { s.loop.Run(ctx, s.run) }

// Running returns a channel that is closed once Run has started.
func (s *Schedule) Running() chan struct{} { return s.loop.Running() }

// Close stops Run and waits for it. You can call Close more than once. After Close, Run does nothing.
func (s *Schedule) Close() error {
	s.loop.Close()
	return nil
}

func (s *Schedule) run(ctx context.Context) {
	loop.Repeat(ctx, func(ctx context.Context) (time.Duration, error) {
		pause, err := s.step(ctx)
		if err != nil {
			pause = s.interval
		}
		return min(pause, scheduleRetry), err
	}, s.logger, outage.Lines{
		Begins: "Reconciliation did not finish; trying again",
		Lasts:  "Reconciliation still does not finish",
		Ends:   "Reconciliation works again",
	})
}

// Stats returns the results of the runs so far.
func (s *Schedule) Stats() ScheduleStats {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.stats
}

// step makes a run if one is due, and says when to look again.
func (s *Schedule) step(ctx context.Context) (time.Duration, error) {
	newest, err := postgres.Attend(ctx, s.ledger.newest, s.ledger.db)
	if err != nil {
		s.countFailure()
		return 0, err
	}
	if newest.State == reconciliation.RunDone {
		s.note(func(stats *ScheduleStats) { stats.Last = newest }) // another process may have made this run, or explained a finding
	}
	rested, known, err := s.ledger.rested(ctx)
	if err != nil {
		s.countFailure()
		return 0, err
	}
	if known && rested < s.interval {
		return s.interval - rested, nil
	}
	report, err := s.ledger.RunIncremental(ctx)
	switch {
	case errors.Is(err, ErrRunning):
		return s.interval, nil
	case errors.Is(err, reconciliation.ErrSum): // an immediate retry would read everything again
		s.countFailure()
		s.logger.Error("Reconciliation has failed", err, nil)
		return s.interval, nil
	case err != nil && ctx.Err() == nil:
		s.countFailure()
		return 0, err
	case err != nil:
		return 0, err
	}
	if !report.Balanced {
		s.logger.Error("Reconciliation found differences", errUnbalanced, watermill.LogFields{
			"run_id": report.RunID, "anomalies": report.AnomaliesTotal,
		})
	}
	s.note(func(stats *ScheduleStats) {
		stats.Last, stats.Runs = report, stats.Runs+1
		stats.Repaired, stats.RepairSeconds = stats.Repaired+report.Repaired, stats.RepairSeconds+report.RepairSeconds
	})
	return s.interval, nil
}

var errUnbalanced = errors.New("see millrace reconcile report")

func (s *Schedule) countFailure() { s.note(func(stats *ScheduleStats) { stats.Failures++ }) }

func (s *Schedule) note(change func(*ScheduleStats)) {
	s.mu.Lock()
	defer s.mu.Unlock()
	change(&s.stats)
}

// newest returns the report of the newest run that is done, or the zero value if there is none.
func (l *Ledger) newest(ctx context.Context) (Report, error) {
	report, err := l.storedReport(ctx, "", true)
	if errors.Is(err, reconciliation.ErrNotFound) {
		return Report{}, nil
	}
	return report, err
}

// rested returns how long ago the newest run ended that did this ledger's work, by the database's clock. It returns false if there is
// no such run, or if an interrupted run of this kind waits.
func (l *Ledger) rested(ctx context.Context) (time.Duration, bool, error) {
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	p := l.newPlan(true)
	wanted := map[string][]string{"sources": p.Sources, "targets": p.Targets[len(planFormat):]}
	if len(p.Witnesses) > 0 { // the plans of older programs lack the key
		wanted["witnesses"] = p.Witnesses
	}
	work, err := json.Marshal(wanted)
	if err != nil {
		return 0, false, err
	}
	var seconds float64
	switch err := postgres.QueryRow(ctx, l.db, l.query(scheduleAgeSQL), string(work)).Scan(&seconds); {
	case errors.Is(err, sql.ErrNoRows):
		return 0, false, nil
	case err != nil:
		return 0, false, fmt.Errorf("ledger: age of the newest run: %w", err)
	}
	return time.Duration(seconds * float64(time.Second)), true, nil
}

// ScheduleStats holds the results of a Schedule's runs since NewSchedule.
type ScheduleStats struct {
	Last     Report // the newest run that is done, of any process; the zero value = none is known yet
	Runs     int64  // runs that this Schedule finished
	Failures int64  // attempts that ended with an error

	// Repaired counts the open findings that this Schedule's runs have seen put right. RepairSeconds sums the times from the run that
	// found them to that run.
	Repaired      int64
	RepairSeconds float64
}
