package findings

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/reconciliation"
)

// Summary is one run in a listing.
type Summary struct {
	ID        string     `json:"id"`
	State     string     `json:"state"`
	Watermark time.Time  `json:"watermark"`
	Since     *time.Time `json:"since"`
	Balanced  *bool      `json:"balanced"` // nil unless it is done
	Anomalies int64      `json:"anomalies"`
	Error     string     `json:"error,omitempty"`
	Driven    bool       `json:"driven"` // a process has its lease
	CreatedAt time.Time  `json:"created_at"`
	UpdatedAt time.Time  `json:"updated_at"`
}

//go:embed sql/runs.sql
var runsSQL string

const findRunSQL = `select id::text, state from {{schema}}.ledger_run where coalesce(id = nullif($1::text, '')::uuid, state = 'done') order by watermark desc limit 1`

// Run names a run.
type Run struct{ ID, State string }

// FindRun returns the run with the id, or without one the newest that is done.
func FindRun(ctx context.Context, db *sql.DB, schema, id string) (run Run, err error) {
	if id != "" {
		parsed, err := uuid.Parse(id)
		if err != nil {
			return run, fmt.Errorf("run %q: %w", id, reconciliation.ErrNotFound)
		}
		id = parsed.String()
	}
	err = postgres.QueryRow(ctx, db, postgres.Statement(findRunSQL, schema), id).Scan(&run.ID, &run.State)
	if errors.Is(err, sql.ErrNoRows) {
		err = fmt.Errorf("run %q: %w", id, reconciliation.ErrNotFound)
	}
	return run, err
}

// Runs returns the newest runs, the newest first. An empty schema means the default.
func Runs(ctx context.Context, db *sql.DB, schema string, limit int) ([]Summary, error) {
	list, err := postgres.Collect(ctx, db, func(r *Summary) []any {
		return []any{&r.ID, &r.State, &r.Watermark, &r.Since, &r.Balanced, &r.Anomalies, &r.Error, &r.Driven, &r.CreatedAt, &r.UpdatedAt}
	}, postgres.Statement(runsSQL, cmp.Or(schema, postgres.DefaultSchema)), limit)
	if err != nil {
		return nil, fmt.Errorf("ledger: runs: %w", err)
	}
	for i := range list {
		list[i].Watermark, list[i].CreatedAt, list[i].UpdatedAt = list[i].Watermark.UTC(), list[i].CreatedAt.UTC(), list[i].UpdatedAt.UTC()
	}
	return list, nil
}
