// Package sqltarget lets the plan of a reconciliation name a projection by a query.
package sqltarget

import (
	"context"
	"database/sql"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/ledger"
)

// Target is a ledger.Target that is a query.
type Target struct {
	// TargetName, ConsumerName and Type are the results of Name, Consumer and AggregateType.
	TargetName   string
	ConsumerName string
	Type         string
	// Query selects id and version, without parameters. Index id, because rows are looked up by it.
	Query string
	// DB runs the query. Use the database that the handler writes to, not a replica.
	DB *sql.DB
}

var _ ledger.Target = Target{}

// Name is TargetName.
func (t Target) Name() string { return t.TargetName }

// Consumer is ConsumerName.
func (t Target) Consumer() string { return t.ConsumerName }

// AggregateType is Type.
func (t Target) AggregateType() string { return t.Type }

// SQL is Query. A run checks the whole projection again when it has changed.
func (t Target) SQL() string { return t.Query }

// Versions runs the query.
func (t Target) Versions(ctx context.Context, aggregateIDs []string) ([]ledger.Version, error) {
	return postgres.Collect(ctx, t.DB, func(v *ledger.Version) []any { return []any{&v.AggregateID, &v.Version} },
		// Return the ids as they were passed, because PostgreSQL may print a uuid or a number differently.
		"select ($2::text[])[array_position($1, p.id)], p.version from ("+t.Query+") p where p.id = any($1)", pq.Array(aggregateIDs), pq.Array(aggregateIDs))
}
