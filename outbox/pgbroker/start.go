package pgbroker

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

const (
	hasCursorSQL = `select exists (select from {{schema}}.inbox_cursor where consumer = $1::text and topic = $2::text), {{schema}}.clock()`
	startSQL     = `select past, incomplete from {{schema}}.start_cursor($1::text, $2::text, $3::timestamptz, $4::timestamptz)`
)

// start makes the cursor of a new consumer. It tries until that has worked, and returns false if ctx ends first.
func (s *logSubscription) start(ctx context.Context) bool {
	if s.config.Consumer == "" {
		return true
	}
	for {
		err := s.makeCursor(ctx)
		s.note(ctx, &s.saves, err)
		if err == nil {
			return true
		}
		if backoff.Sleep(ctx, s.config.SaveInterval) != nil {
			return false
		}
	}
}

func (s *logSubscription) makeCursor(ctx context.Context) error {
	b := s.subscriber.broker
	var exists bool
	var now time.Time
	if err := b.ask(ctx, hasCursorSQL, []any{s.config.Consumer, s.topic}, &exists, &now); err != nil || exists {
		return err
	}
	subscribed := now.Add(-time.Since(s.subscribed)) // a late answer makes this too early, never too late
	since := sql.NullTime{Time: s.config.StartAt, Valid: s.config.StartNewest || !s.config.StartAt.IsZero()}
	if s.config.StartNewest {
		since.Time = subscribed
	}
	var incomplete bool
	// The search for a gap can look at every event that retention has kept beyond its age, so it may take long.
	past, err := postgres.Attend(ctx, func(ctx context.Context) (past int64, err error) {
		err = postgres.QueryRow(ctx, b.db, b.statement(startSQL), s.config.Consumer, s.topic, since, subscribed).Scan(&past, &incomplete)
		return past, err
	}, b.db)
	switch fields := (watermill.LogFields{"past_events": past}); {
	case errors.Is(err, sql.ErrNoRows): // another process has made it
	case err != nil:
		return err
	case incomplete:
		s.logger.Info("A new consumer begins with an incomplete past, because retention has deleted earlier events", fields)
	default:
		s.logger.Info("A new consumer begins", fields)
	}
	return nil
}
