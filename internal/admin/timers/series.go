package timers

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/series"
)

var (
	//go:embed sql/series_list.sql
	seriesListSQL string
	//go:embed sql/series_forget.sql
	seriesForgetSQL string
)

// Series is a recurring event. The command "timers list" prints it as JSON.
type Series struct {
	State       string    `json:"state"` // Waiting or Overdue
	Topic       string    `json:"topic"`
	EventType   string    `json:"event_type"`
	Key         string    `json:"key"`
	NextAt      time.Time `json:"next_at"`
	TickedUntil time.Time `json:"ticked_until"` // when it last ticked, or began
}

// ListSeries returns up to limit series in the order of their next instants. A series has no id, so f.IDs does not apply.
func ListSeries(ctx context.Context, db postgres.Querier, schema string, f Filter, limit int) ([]Series, error) {
	list, err := postgres.Collect(ctx, db, func(s *Series) []any {
		return []any{&s.State, &s.Topic, &s.EventType, &s.Key, &s.NextAt, &s.TickedUntil}
	},
		postgres.Statement(seriesListSQL, schema), series.Patience.Seconds(), f.State, f.Topic, f.EventType, f.Key, limit)
	if err != nil {
		return nil, fmt.Errorf("list series: %w", err)
	}
	for n, s := range list {
		list[n].NextAt, list[n].TickedUntil = s.NextAt.UTC(), s.TickedUntil.UTC()
	}
	return list, nil
}

// Forget removes the series and writes the audit. It returns false if the series has changed since it was listed.
func (s Series) Forget(ctx context.Context, db *sql.DB, schema string, by inbox.By) (forgotten bool, err error) {
	err = postgres.QueryRow(ctx, db, postgres.Statement(seriesForgetSQL, schema), s.Topic, s.EventType, s.Key, s.NextAt, by.Actor, by.Reason).Scan(&forgotten)
	if err != nil {
		return false, fmt.Errorf("forget a series: %w", err)
	}
	return forgotten, nil
}
