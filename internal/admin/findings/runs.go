package findings

import (
	"context"
	_ "embed"
	"fmt"
	"time"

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

// Runs returns the newest runs, the newest first, at most limit (1 to MaxPage).
func (s Store) Runs(ctx context.Context, limit int) ([]Summary, error) {
	if limit < 1 || limit > reconciliation.MaxPage {
		return nil, fmt.Errorf("ledger: runs: limit %d is not between 1 and %d", limit, reconciliation.MaxPage)
	}
	list, err := postgres.Collect(ctx, s.db, func(r *Summary) []any {
		return []any{&r.ID, &r.State, &r.Watermark, &r.Since, &r.Balanced, &r.Anomalies, &r.Error, &r.Driven, &r.CreatedAt, &r.UpdatedAt}
	}, s.query(runsSQL), limit)
	if err != nil {
		return nil, fmt.Errorf("ledger: runs: %w", err)
	}
	for i := range list {
		list[i].Watermark, list[i].CreatedAt, list[i].UpdatedAt = list[i].Watermark.UTC(), list[i].CreatedAt.UTC(), list[i].UpdatedAt.UTC()
	}
	return list, nil
}
