package ledger

import (
	"context"
	"database/sql"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// Source lists your application's operations. It must be a journal: a committed operation never changes. A table that is updated in
// place cannot show what was committed at the watermark. For such a table, list each row's creation with its first version, or keep
// a journal.
//
// An event counts as an operation of its own if no Source covers its aggregate type.
//
// An incremental run asks for the operations since about the previous run, so CommittedAt must be taken during the transaction. It
// reads the whole source while that has duplicates, and when the rolling slice finds an operation that is no longer settled.
//
// A run reports duplicates as "duplicate_operation". If it is interrupted between two operations with different ids and the same
// version, only the next run reports them.
type Source interface {
	// Name is unique, and stays the same from run to run.
	Name() string
	// AggregateTypes returns the types whose operations the source lists completely. No other source may cover them.
	AggregateTypes() []string
	// Operations returns up to limit operations committed at or after since, in the source's own order of ids. The page starts
	// after the id after. A zero since or an empty after sets no bound. A short page is the last one. A repeated call must return
	// the same operations.
	Operations(ctx context.Context, since time.Time, after string, limit int) ([]Operation, error)
}

// Operation is a change that your application committed. It needs an event with the same aggregate and version.
type Operation struct {
	ID               string // unique in its Source
	AggregateType    string
	AggregateID      string
	AggregateVersion int64
	CommittedAt      time.Time // by the database's clock
	// Failure names the business failure that ended the operation, or is empty. A failed operation needs no event.
	Failure string
}

// SQLSource is a Source that is a query.
type SQLSource struct {
	// SourceName and Types are the results of Name and AggregateTypes.
	SourceName string
	Types      []string
	// Query selects id, aggregate_type, aggregate_id, version, committed_at and failure (null or empty for none). Use no parameters
	// and no ORDER BY. Index id, because pages are read in the order of that column's type. Index committed_at for incremental runs.
	Query string
	// DB runs the query. Use the primary or Config.Replica.
	DB *sql.DB
}

var _ Source = SQLSource{}

// Name is SourceName.
func (s SQLSource) Name() string { return s.SourceName }

// AggregateTypes are Types.
func (s SQLSource) AggregateTypes() []string { return s.Types }

// Operations runs the query.
func (s SQLSource) Operations(ctx context.Context, since time.Time, after string, limit int) ([]Operation, error) {
	statement, args := "select o.id::text, o.aggregate_type::text, o.aggregate_id::text, o.version, o.committed_at, "+
		"coalesce(o.failure::text, '') from ("+s.Query+") o where true", []any{}
	parameter := func(condition string, value any) {
		args = append(args, value)
		statement += fmt.Sprintf(condition, len(args))
	}
	// The parameters have no casts, so they take the columns' types and an index on id can be used.
	if after != "" {
		parameter(" and o.id > $%d", after)
	}
	if !since.IsZero() {
		parameter(" and o.committed_at >= $%d", since)
	}
	parameter(" order by o.id limit $%d", limit)
	return postgres.Collect(ctx, s.DB, func(o *Operation) []any {
		return []any{&o.ID, &o.AggregateType, &o.AggregateID, &o.AggregateVersion, &o.CommittedAt, &o.Failure}
	}, statement, args...)
}
