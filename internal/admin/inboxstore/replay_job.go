package inboxstore

// This file stores a replay of many events as a job, and reports on it. The table replay has a row for the job, and replay_event
// has one for each of its events. A Replayer later releases the events: it makes each dead letter parked, so that its consumer gets
// it. An event's result goes from waiting to released, and then to done, failed or skipped.

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/google/uuid"

	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/base/sentinel"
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

var (
	// ErrUnexpectedCount means that the number of events differs from Expect. Nothing was changed.
	ErrUnexpectedCount = sentinel.New(sentinel.UnexpectedCount, "unexpected number of events")
	// ErrNotStopped means that a replay cannot be resumed: it is done, or it is running and no paused consumer blocks it.
	ErrNotStopped = kind.Conflict.New("not stopped")
)

// BeginReplay freezes a selection: it stores the list of the events that match now, in the order they failed. It releases nothing: a
// Replayer does that. Events that may not be replayed get the result "skipped" and a reason. One transaction writes the replay, its
// events and an audit row.
//
// BeginReplay returns ErrUnexpectedCount if request.Expect or ExpectDigest is not met, and ErrNotFound if the selection is empty.
func (s *Store) BeginReplay(ctx context.Context, request ReplayRequest, by By) (ReplayJob, error) {
	request.setDefaults()
	if err := errors.Join(request.Validate(), ValidateBy(by)); err != nil {
		return ReplayJob{}, fmt.Errorf("inbox: begin replay: %w", err)
	}
	record, err := request.record() // the request as JSON, for the job's row
	if err != nil {
		return ReplayJob{}, fmt.Errorf("inbox: begin replay: %w", err)
	}
	id := uuid.Must(uuid.NewV7()).String()
	err = s.operate(ctx, func(ctx context.Context, tx *sql.Tx) error {
		if _, err := tx.ExecContext(ctx, s.SQL(replayBeginSQL), id, record, by.Actor, by.Reason, request.Override,
			request.PerSecond, request.MaxErrorRatio); err != nil {
			return err
		}
		// The first part of the statement selects the dead letters, and the second stores them as the events of the job.
		freeze := s.filtered(replayPickSQL+replayFreezeSQL, inbox.StateDead)
		var picked, count int // the selected events, and those of them that are not refused
		var digest string
		row := tx.QueryRowContext(ctx, freeze, append(request.arguments(), id)...)
		if err := row.Scan(&picked, &count, &digest); err != nil {
			return err
		}
		switch {
		case request.Expect != nil && *request.Expect != count:
			return fmt.Errorf("%w: %d would be replayed, not %d", ErrUnexpectedCount, count, *request.Expect)
		case request.ExpectDigest != "" && request.ExpectDigest != digest:
			return fmt.Errorf("%w: other events would be replayed than were planned", ErrUnexpectedCount)
		case picked == 0:
			return ErrNotFound
		}
		return nil
	})
	if err != nil {
		return ReplayJob{}, fmt.Errorf("inbox: begin replay: %w", err)
	}
	// Read the job even if ctx has ended. The replay exists now, and without its id the caller could not stop it.
	ctx, cancel := postgres.Settling(ctx)
	defer cancel()
	return s.ReplayJob(ctx, id)
}

// ReplayJob returns a replay with its counts. It returns ErrNotFound for an unknown id.
func (s *Store) ReplayJob(ctx context.Context, id string) (ReplayJob, error) {
	var j ReplayJob
	var selection string
	err := ErrNotFound // an id that is no UUID names no replay
	if parsed, parseErr := uuid.Parse(id); parseErr == nil {
		err = postgres.QueryRow(ctx, s.db, s.SQL(replayReportSQL), parsed.String()).Scan(
			&j.ID, &j.State, &selection, &j.By.Actor, &j.By.Reason, &j.Override, &j.PerSecond, &j.MaxErrorRatio,
			&j.StopReason, &j.Driven, &j.CreatedAt, &j.UpdatedAt,
			&j.Total, &j.Waiting, &j.Released, &j.Done, &j.Failed, &j.Skipped, &j.Quarantined, &j.StoppedBy, &j.Parked)
	}
	if errors.Is(err, sql.ErrNoRows) {
		err = ErrNotFound
	}
	if err != nil {
		return ReplayJob{}, fmt.Errorf("inbox: replay %s: %w", id, err)
	}
	j.Selection = json.RawMessage(selection)
	j.CreatedAt, j.UpdatedAt = j.CreatedAt.UTC(), j.UpdatedAt.UTC()
	return j, nil
}

// ReplayEvents returns the events of a replay whose N is greater than after, in order. The limit must be between 1 and MaxPage.
func (s *Store) ReplayEvents(ctx context.Context, id string, after int64, limit int) ([]ReplayEvent, error) {
	if limit < 1 || limit > MaxPage {
		return nil, fmt.Errorf("inbox: replay: limit %d is not between 1 and %d", limit, MaxPage)
	}
	parsed, err := uuid.Parse(id)
	if err != nil {
		return nil, fmt.Errorf("inbox: replay %s: %w", id, ErrNotFound)
	}
	events, err := postgres.Collect(ctx, s.db, func(e *ReplayEvent) []any {
		return []any{&e.N, &e.Consumer, &e.EventID, &e.Result, &e.Detail, &e.At, &e.Waits, &e.Error}
	}, s.SQL(replayResultsSQL), parsed.String(), after, limit)
	if err != nil {
		return nil, fmt.Errorf("inbox: replay %s: %w", id, err)
	}
	return events, nil
}

// ResumeReplay continues a replay that has stopped or waits for a consumer's pause, and frees its lease. The count of failures starts
// again at zero. If maxErrorRatio is not nil, it replaces the limit. The errors are ErrNotFound and ErrNotStopped.
func (s *Store) ResumeReplay(ctx context.Context, id string, maxErrorRatio *float64, by By) error {
	ratio := -1.0 // with a negative ratio, the statement keeps the present limit
	if maxErrorRatio != nil {
		ratio = *maxErrorRatio
		if !(ratio >= 0 && ratio <= 1) { // this also refuses NaN
			return fmt.Errorf("inbox: resume replay: the error ratio %g is not between 0 and 1", ratio)
		}
	}
	if err := ValidateBy(by); err != nil {
		return fmt.Errorf("inbox: resume replay: %w", err)
	}
	job, err := s.ReplayJob(ctx, id)
	if err != nil {
		return err
	}
	n, err := postgres.Affected(postgres.Exec(ctx, s.db, s.SQL(replayResumeSQL), job.ID, by.Actor, by.Reason, ratio))
	switch {
	case err != nil:
		return fmt.Errorf("inbox: resume replay: %w", err)
	case n == 0:
		return fmt.Errorf("inbox: resume replay %s: %w: it is %s", id, ErrNotStopped, job.State)
	}
	return nil
}
