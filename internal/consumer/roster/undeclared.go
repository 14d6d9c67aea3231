package roster

import (
	"context"
	"database/sql"
	_ "embed"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/declared.sql
var declaredSQL string

// IsDeclared reports whether a consumer's processes declare themselves, even if none runs now. Such processes read the inbox.
// An empty topic means any.
func IsDeclared(ctx context.Context, db *sql.DB, schema, consumer, topic string) (bool, error) {
	found, err := postgres.CollectPlanned(ctx, db, postgres.ByIndex, func(is *bool) []any { return []any{is} },
		postgres.Statement(declaredSQL, schema), consumer, topic)
	return len(found) > 0, err
}

// MayNotRead is the warning for an operator who gives events to a consumer that is not declared.
func MayNotRead(consumer string) string {
	return "Consumer " + consumer + " has not declared itself, so it may not read its inbox. " +
		"A router of your own needs the pipeline's Subscriber or an inbox.Subscriber. " +
		"Without either, these events stay parked, and block later events of their keys."
}
