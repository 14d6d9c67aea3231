package inboxstore

// A consumer is paused while it has a row in the table inbox_pause. This file only writes and lists those rows. Running processes
// read them in their regular poll (internal/inbox/subscriber_shared_poll.go).

import (
	"context"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/base/kind"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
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
	By       By
	Since    time.Time
}

// Pause makes all processes of a consumer wait until Resume, also processes that start later. They notice within 3 s, and finish
// the deliveries that have begun. Parked events and earlier replays wait too. A replay that you begin or continue during the pause
// does run, so you can try a fix on the dead letters before the other events arrive.
//
// The consumer needs middleware.Dedup or DeadLetter, as each consumer of a router or a pipeline has. It stays healthy, keeps its
// subscription and leaves its next messages unanswered. A broker that limits the time for an answer delivers them again. Kafka's
// retention continues, so resume before it deletes the waiting records.
//
// The pause and its audit row are atomic. A dry run only checks. Pause returns ErrPaused if the consumer is paused already.
func (s *Store) Pause(ctx context.Context, consumer string, by By, dryRun bool) error {
	if err := s.setPaused(ctx, consumer, true, by, dryRun); err != nil {
		return fmt.Errorf("inbox: pause consumer %q: %w", consumer, err)
	}
	return nil
}

// Resume ends a pause. The waiting events are handled in order. It returns ErrNotPaused if the consumer is not paused.
func (s *Store) Resume(ctx context.Context, consumer string, by By, dryRun bool) error {
	if err := s.setPaused(ctx, consumer, false, by, dryRun); err != nil {
		return fmt.Errorf("inbox: resume consumer %q: %w", consumer, err)
	}
	return nil
}

// setPaused pauses or resumes a consumer. It returns ErrPaused or ErrNotPaused if the consumer is in that state already.
func (s *Store) setPaused(ctx context.Context, consumer string, paused bool, by By, dryRun bool) error {
	if err := errors.Join(roster.ValidateConsumer(consumer), ValidateBy(by)); err != nil {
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
	if err != nil {
		return nil, fmt.Errorf("inbox: pauses: %w", err)
	}
	for n := range all {
		all[n].Since = all[n].Since.UTC()
	}
	return all, nil
}
