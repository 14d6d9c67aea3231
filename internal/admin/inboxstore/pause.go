package inboxstore

// A consumer is paused while it has a row in the table inbox_pause. This file only writes and lists those rows. Running processes
// read them in their regular poll (internal/inbox/subscriber_shared_poll.go).

import (
	"context"
	_ "embed"
	"fmt"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
)

var (
	//go:embed sql/pause.sql
	pauseSQL string
	//go:embed sql/resume.sql
	resumeSQL string
)

const pausesSQL = `select consumer, actor, reason, since from {{schema}}.inbox_pause order by consumer`

var (
	// ErrPaused means that the consumer is paused already.
	ErrPaused = kind.Conflict.New("already paused")
	// ErrNotPaused means that the consumer is not paused.
	ErrNotPaused = kind.NotFound.New("not paused")
)

// Pause says who has paused a consumer, and why.
type Pause struct {
	Consumer string
	By       inbox.By
	Since    time.Time
}

// Pause pauses a consumer, with an audit row. A dry run only checks.
func (s *Store) Pause(ctx context.Context, consumer string, by inbox.By, dryRun bool) error {
	return failed(fmt.Sprintf("pause consumer %q", consumer), s.setPaused(ctx, consumer, true, by, dryRun))
}

// Resume ends a pause.
func (s *Store) Resume(ctx context.Context, consumer string, by inbox.By, dryRun bool) error {
	return failed(fmt.Sprintf("resume consumer %q", consumer), s.setPaused(ctx, consumer, false, by, dryRun))
}

// setPaused returns ErrPaused or ErrNotPaused if the consumer is in that state already.
func (s *Store) setPaused(ctx context.Context, consumer string, paused bool, by inbox.By, dryRun bool) error {
	if err := inbox.ValidateBy(by); err != nil {
		return err
	}
	statement, errAlready := resumeSQL, ErrNotPaused
	if paused {
		statement, errAlready = pauseSQL, ErrPaused
	}
	if dryRun {
		all, err := s.Pauses(ctx)
		isPaused := slices.ContainsFunc(all, func(p Pause) bool { return p.Consumer == consumer })
		if err == nil && isPaused == paused {
			return errAlready
		}
		return err
	}
	n, err := postgres.Affected(postgres.Exec(ctx, s.db, s.SQL(statement), consumer, by.Actor, by.Reason))
	if err == nil && n == 0 {
		return errAlready
	}
	return err
}

// Pauses lists the paused consumers, ordered by name.
func (s *Store) Pauses(ctx context.Context) ([]Pause, error) {
	all, err := postgres.Collect(ctx, s.db, func(p *Pause) []any { return []any{&p.Consumer, &p.By.Actor, &p.By.Reason, &p.Since} }, s.SQL(pausesSQL))
	for n := range all {
		all[n].Since = all[n].Since.UTC()
	}
	return all, failed("pauses", err)
}
