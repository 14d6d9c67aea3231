package inboxstore

// This file stores a replay of many events as a job, and reports on it. The table replay has a row for the job, and replay_event
// has one for each of its events. A Replayer later releases the events: it makes each dead letter parked, so that its consumer gets
// it. An event's result goes from waiting to released, and then to done, failed or skipped.

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/google/uuid"

	"github.com/millrace-go/millrace/admin/admintype"
	"github.com/millrace-go/millrace/internal/admin/confirmation"
	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
)

var (
	//go:embed sql/replay_begin.sql
	replayBeginSQL string
	//go:embed sql/replay_freeze.sql
	replayFreezeSQL string
	//go:embed sql/replay_report.sql
	replayReportSQL string
	//go:embed sql/replay_results.sql
	replayResultsSQL string
	//go:embed sql/replay_resume.sql
	replayResumeSQL string
)

// ErrNotStopped means that a replay cannot be resumed: it is done, or it is running and no paused consumer blocks it.
var ErrNotStopped = kind.Conflict.New("not stopped")

// BeginReplay freezes a selection: it stores the list of the events that match now, in the order they failed. It releases nothing: a
// Replayer does that. Events that may not be replayed get the result "skipped" and a reason. One transaction writes the replay, its
// events and an audit row.
//
// confirm is a ReplayPlan.Confirm, or confirmation.Any. BeginReplay returns ErrNotFound if the selection is empty.
func (s *Store) BeginReplay(ctx context.Context, request admintype.ReplayRequest, confirm string, by inbox.By) (admintype.ReplayJob, error) {
	record, err := s.record(request)
	if err := errors.Join(err, inbox.ValidateBy(by)); err != nil {
		return admintype.ReplayJob{}, failed("begin replay", err)
	}
	id := uuid.Must(uuid.NewV7()).String()
	perSecond, maxErrorRatio := cmp.Or(request.PerSecond, 50), cmp.Or(request.MaxErrorRatio, 0.5)
	err = s.operate(ctx, func(ctx context.Context, tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, s.SQL(replayBeginSQL), id, record, by.Actor, by.Reason, request.Override, perSecond, maxErrorRatio); err != nil {
			return err
		}
		// The first part of the statement selects the dead letters, and the second stores them as the events of the job.
		var picked, count int64 // the selected events, and those of them that are not refused
		var digest string
		row := tx.QueryRowContext(ctx, s.previewSQL(replayFreezeSQL), append(s.replayArguments(request), id)...)
		if err := row.Scan(&picked, &count, &digest); err != nil {
			return err
		}
		if err := confirmation.Check(confirm, confirmation.Counted(count, digest)); err != nil || picked > 0 {
			return err
		}
		return fmt.Errorf("%w: no dead letter matches the filter", inbox.ErrNotFound)
	})
	if err != nil {
		return admintype.ReplayJob{}, failed("begin replay", err)
	}
	// Read the job even if ctx has ended. The replay exists now, and without its id the caller could not stop it.
	ctx, cancel := postgres.Settling(ctx)
	defer cancel()
	return s.ReplayJob(ctx, id)
}

// ReplayJob returns a replay with its counts. It returns ErrNotFound for an unknown id.
func (s *Store) ReplayJob(ctx context.Context, id string) (admintype.ReplayJob, error) {
	var j admintype.ReplayJob
	var selection string
	err := inbox.ErrNotFound // an id that is no UUID names no replay
	if parsed, parseErr := uuid.Parse(id); parseErr == nil {
		err = postgres.QueryRow(ctx, s.db, s.SQL(replayReportSQL), parsed.String()).Scan(
			&j.ID, &j.State, &selection, &j.By.Actor, &j.By.Reason, &j.Override, &j.PerSecond, &j.MaxErrorRatio,
			&j.StopReason, &j.Driven, &j.CreatedAt, &j.UpdatedAt,
			&j.Total, &j.Waiting, &j.Released, &j.Done, &j.Failed, &j.Skipped, &j.Quarantined, &j.StoppedBy, &j.Parked)
	}
	if errors.Is(err, sql.ErrNoRows) {
		err = inbox.ErrNotFound
	}
	if err != nil {
		return admintype.ReplayJob{}, fmt.Errorf("inbox: replay %s: %w", id, err)
	}
	j.Selection = json.RawMessage(selection)
	j.CreatedAt, j.UpdatedAt = j.CreatedAt.UTC(), j.UpdatedAt.UTC()
	return j, nil
}

// ReplayEvents returns the events of a replay whose N is greater than after, in order. The limit must be between 1 and MaxPage.
func (s *Store) ReplayEvents(ctx context.Context, id string, after int64, limit int) ([]admintype.ReplayEvent, error) {
	if limit < 1 || limit > admintype.MaxPage {
		return nil, kind.Invalid.Mark(fmt.Errorf("inbox: replay: limit %d is not between 1 and %d", limit, admintype.MaxPage))
	}
	parsed, err := uuid.Parse(id)
	if err != nil {
		return nil, fmt.Errorf("inbox: replay %s: %w", id, inbox.ErrNotFound)
	}
	events, err := postgres.Collect(ctx, s.db, func(e *admintype.ReplayEvent) []any {
		return []any{&e.N, &e.Consumer, &e.EventID, &e.Result, &e.Detail, &e.At, &e.Waits, &e.Error}
	}, s.SQL(replayResultsSQL), parsed.String(), after, limit)
	return events, failed("replay "+id, err)
}

// ResumeReplay continues a replay that has stopped or waits for a consumer's pause, and frees its lease. The count of failures starts
// again at zero. A maxErrorRatio above 0 replaces the limit. The errors are ErrNotFound and ErrNotStopped.
func (s *Store) ResumeReplay(ctx context.Context, id string, maxErrorRatio float64, by inbox.By, dryRun bool) (admintype.ReplayJob, error) {
	job, err := s.ReplayJob(ctx, id)
	if err := errors.Join(err, inbox.ValidateBy(by)); err != nil || dryRun && job.State != "done" {
		return job, err
	}
	var resumed int64
	if !dryRun {
		resumed, err = postgres.Affected(postgres.Exec(ctx, s.db, s.SQL(replayResumeSQL), job.ID, by.Actor, by.Reason, maxErrorRatio))
	}
	if resumed == 0 {
		return job, failed("resume replay "+id, cmp.Or(err, fmt.Errorf("%w: it is %s", ErrNotStopped, job.State)))
	}
	job.State, job.StopReason, job.StoppedBy = "running", "", ""
	return job, nil
}
