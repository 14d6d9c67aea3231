// Package indexes finds the invalid indexes that an interrupted CREATE INDEX CONCURRENTLY leaves.
package indexes

import (
	"context"
	"database/sql"
	_ "embed"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

// InvalidSQL is the query of Invalid, for use in a script.
//
//go:embed sql/invalid.sql
var InvalidSQL string

// Invalid describes each invalid index of a schema, with its remedy.
func Invalid(ctx context.Context, db *sql.DB, schema string) ([]string, error) {
	return postgres.Collect(ctx, db, func(problem *string) []any { return []any{new(string), problem} }, postgres.Statement(InvalidSQL, schema))
}
