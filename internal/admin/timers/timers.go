// Package timers lists and cancels the timers that have not fired, and the series.
package timers

import (
	"context"
	"database/sql"
	_ "embed"
	"fmt"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/status/unfinished"
)

var (
	//go:embed sql/list.sql
	listSQL string
	//go:embed sql/cancel.sql
	cancelSQL string
)

// Timer is a timer without the content of its event. The command "timers list" prints it as JSON.
type Timer struct {
	ID        int64     `json:"id"` // changes when the timer is moved or replaced
	State     string    `json:"state"`
	Topic     string    `json:"topic"`
	EventType string    `json:"event_type"`
	Key       string    `json:"key"`
	DueAt     time.Time `json:"due_at"`
	EventID   string    `json:"event_id"`
	Failures  int       `json:"failures"`
	LastError string    `json:"last_error"`
}

// String names the timer as its writer does.
func (t Timer) String() string {
	return fmt.Sprintf("topic %s, type %s, key %s", t.Topic, t.EventType, t.Key)
}

// Place returns the timer's place in a listing.
func (t Timer) Place() Place { return Place{t.State == unfinished.Refused, t.DueAt, t.ID} }

// Filter selects timers. An empty field matches all.
type Filter struct {
	State, Topic, EventType, Key string
	IDs                          []int64

	// After continues a listing of timers: set it to the Place of the last one that you have read.
	After Place
}

// Place is a place in a listing. The zero value is its start.
type Place struct {
	Refused bool
	DueAt   time.Time
	ID      int64
}

// List returns up to limit timers: first the refused ones, then the others in the order of their times.
func List(ctx context.Context, db postgres.Querier, schema string, f Filter, limit int) ([]Timer, error) {
	list, err := postgres.Collect(ctx, db, func(t *Timer) []any {
		return []any{&t.ID, &t.State, &t.Topic, &t.EventType, &t.Key, &t.DueAt, &t.EventID, &t.Failures, &t.LastError}
	}, postgres.Statement(listSQL, schema), f.State, f.Topic, f.EventType, f.Key, pq.Array(f.IDs), limit,
		f.After.Refused, f.After.DueAt, f.After.ID)
	if err != nil {
		return nil, fmt.Errorf("list timers: %w", err)
	}
	for n := range list {
		list[n].DueAt = list[n].DueAt.UTC()
	}
	return list, nil
}

// IDs returns the ids of timers.
func IDs(list []Timer) (ids []int64) {
	for _, t := range list {
		ids = append(ids, t.ID)
	}
	return ids
}

// Cancel removes timers, writes the audit, and returns the ids that it removed. It leaves out a timer that has fired or changed.
func Cancel(ctx context.Context, db *sql.DB, schema string, ids []int64, by inbox.By) ([]int64, error) {
	cancelled, err := postgres.Collect(ctx, db, func(id *int64) []any { return []any{id} },
		postgres.Statement(cancelSQL, schema), pq.Array(ids), by.Actor, by.Reason)
	if err != nil {
		return nil, fmt.Errorf("cancel timers: %w", err)
	}
	return cancelled, nil
}
