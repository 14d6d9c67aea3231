package inspection

import (
	"context"
	"database/sql"
	"fmt"
	"slices"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/suggest"
)

// ConsumerNamesSQL lists the consumers that events wait for, or have waited for.
const ConsumerNamesSQL = `select distinct consumer from {{schema}}.inbox_consumer where awaited or gone order by consumer`

// SpellingWarnings warns if name is not among the names that the statement lists. kind says what they name, such as "consumer".
func SpellingWarnings(ctx context.Context, db *sql.DB, schema, kind, name, statement string, args ...any) []string {
	known, err := postgres.Collect(ctx, db, func(name *string) []any { return []any{name} }, postgres.Statement(statement, schema), args...)
	if err != nil { // the change itself may need fewer privileges
		return []string{fmt.Sprintf("Cannot check the spelling of %s %q: %s", kind, name, err)}
	}
	if slices.Contains(known, name) {
		return nil
	}
	warning := fmt.Sprintf("Found no event for %s %q.", kind, name)
	if nearest := suggest.Nearest(name, known); nearest != "" {
		warning += fmt.Sprintf(" Did you mean %q?", nearest)
	}
	return []string{warning}
}
