// Package findings lists reconciliations, and their findings in pages. A ledger.Report has only the
// first page, and no finding that is part of another.
package findings

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/reconciliation"
	"github.com/millrace-go/millrace/ledger"
)

// Filter selects findings of a run. The zero value selects the first 100.
type Filter struct {
	Kind  string // "" = all
	State string // "" = all
	After int64  // the ID of the last one seen
	Limit int    // 1 to 1000, default 100
}

// List returns a page of a run's findings, ordered by ID. An empty schema means the default, and an empty runID the newest run that is
// done. It returns reconciliation.ErrNotFound if there is no such run. An older run lists its findings with their latest details.
func List(ctx context.Context, db *sql.DB, schema, runID string, filter Filter) ([]ledger.Finding, error) {
	schema = cmp.Or(schema, postgres.DefaultSchema)
	run, err := FindRun(ctx, db, schema, runID)
	if err != nil {
		return nil, fmt.Errorf("ledger: findings: %w", err)
	}
	list, err := postgres.Collect(ctx, db, func(f *ledger.Finding) []any {
		return []any{
			&f.ID, &f.Kind, &f.Subject, &f.EventID, &f.OperationID, &f.Source, &f.Consumer, &f.AggregateType, &f.AggregateID, &f.AggregateVersion,
			&f.Topic, &f.Partition, &f.Offset, &f.Shard, &f.Position, &f.CommittedAt, &f.Detail, &f.State, &f.FoundAt, &f.Peer,
		}
	}, postgres.Statement(reconciliation.FindingsSQL, schema), run.ID, filter.Kind, filter.State, false, filter.After, cmp.Or(filter.Limit, 100))
	if err != nil {
		return nil, fmt.Errorf("ledger: findings: %w", err)
	}
	for i := range list {
		list[i].FoundAt = list[i].FoundAt.UTC()
		if at := list[i].CommittedAt; at != nil {
			*at = at.UTC()
		}
	}
	return list, nil
}
