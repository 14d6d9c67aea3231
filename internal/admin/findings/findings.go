// Package findings lists the findings of a reconciliation in pages, for the command and the console. A ledger.Report has only the
// first page, and no finding that is part of another.
package findings

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/google/uuid"

	"github.com/millrace-go/millrace/internal/admin/confirmation"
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

func (f *Filter) setDefaults() {
	f.Limit = cmp.Or(f.Limit, 100)
}

// validate returns an error that names every invalid field.
func (f Filter) validate() error {
	f.setDefaults()
	var errs []error
	if f.State != "" && f.State != reconciliation.FindingOpen && f.State != reconciliation.FindingExplained && f.State != reconciliation.FindingPart {
		errs = append(errs, fmt.Errorf("State %q is none of %s, %s and %s", f.State, reconciliation.FindingOpen, reconciliation.FindingExplained, reconciliation.FindingPart))
	}
	if f.After < 0 {
		errs = append(errs, errors.New("After is negative"))
	}
	if f.Limit < 1 || f.Limit > reconciliation.MaxPage {
		errs = append(errs, fmt.Errorf("Limit %d is not between 1 and %d", f.Limit, reconciliation.MaxPage))
	}
	return errors.Join(errs...)
}

const (
	newestDoneSQL = "select id::text from {{schema}}.ledger_run where state = 'done' order by watermark desc limit 1"
	namedRunSQL   = "select id::text from {{schema}}.ledger_run where id = $1::uuid"
)

// List returns a page of a run's findings, ordered by ID. An empty schema means the default, and an empty runID the newest run that is
// done. It returns reconciliation.ErrNotFound if there is no such run. An older run lists its findings with their latest details.
func List(ctx context.Context, db *sql.DB, schema, runID string, filter Filter) ([]ledger.Finding, error) {
	schema = cmp.Or(schema, postgres.DefaultSchema)
	filter.setDefaults()
	if err := filter.validate(); err != nil {
		return nil, fmt.Errorf("ledger: findings: %w", err)
	}
	id, err := findRun(ctx, db, schema, runID)
	if err != nil {
		return nil, fmt.Errorf("ledger: findings: %w", err)
	}
	list, err := postgres.Collect(ctx, db, func(f *ledger.Finding) []any {
		return []any{
			&f.ID, &f.Kind, &f.Subject, &f.EventID, &f.OperationID, &f.Source, &f.Consumer, &f.AggregateType, &f.AggregateID, &f.AggregateVersion,
			&f.Topic, &f.Partition, &f.Offset, &f.Shard, &f.Position, &f.CommittedAt, &f.Detail, &f.State, &f.FoundAt, &f.Peer,
		}
	}, postgres.Statement(reconciliation.FindingsSQL, schema), id, filter.Kind, filter.State, false, filter.After, filter.Limit)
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

func findRun(ctx context.Context, db *sql.DB, schema, runID string) (id string, err error) {
	statement, args := newestDoneSQL, []any{}
	if runID != "" {
		parsed, err := uuid.Parse(runID)
		if err != nil {
			return "", fmt.Errorf("run %q: %w", runID, reconciliation.ErrNotFound)
		}
		statement, args = namedRunSQL, []any{parsed.String()}
	}
	err = postgres.QueryRow(ctx, db, postgres.Statement(statement, schema), args...).Scan(&id)
	if errors.Is(err, sql.ErrNoRows) {
		err = fmt.Errorf("run %q: %w", runID, reconciliation.ErrNotFound)
	}
	return id, err
}

// Explain explains the findings of a request if confirm names them. With request.DryRun, it only counts. It also returns the value that
// confirms them.
func Explain(ctx context.Context, store Store, request ExplainRequest, confirm string) (n int64, current string, err error) {
	if request.DryRun || confirm != confirmation.Any {
		if request, err = store.Preview(ctx, request); err != nil {
			return 0, "", err
		}
		current = confirmation.Counted(*request.Expect, request.ExpectRunID, request.Kind, request.Subject, request.Topic)
		if request.DryRun {
			return *request.Expect, current, nil
		}
		if err := confirmation.Check(confirm, current); err != nil {
			return 0, "", err
		}
	}
	n, err = store.ExplainAll(ctx, request)
	return n, current, err
}
