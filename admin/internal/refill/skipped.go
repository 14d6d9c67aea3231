package refill

import (
	"context"
	_ "embed"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

const dismissSQL = "update {{schema}}.inbox set skip = 'dismissed' where consumer = (select $1::text) and event_id = any($2::text[]) and (skip = 'open') is true"

const skippedIDsSQL = "select event_id from {{schema}}.inbox where skip = 'open' and consumer = $1::text and topic = $2::text and unrouted_type = any($3::text[])"

//go:embed sql/skipped.sql
var skippedSQL string

// SelectSkipped makes Lacking return only events that the consumer has skipped, and returns their ids. Without a type, it selects the
// types that the consumer has a route for.
func (i *Inbox) SelectSkipped(ctx context.Context, eventType string) ([]string, error) {
	skips, err := roster.Skips(ctx, i.DB, i.Schema, roster.SkipFilter{Consumer: i.Consumer, Topic: i.Topic, Type: eventType, Routed: eventType == "", Most: 1})
	if err != nil {
		return nil, err
	}
	i.skippedTypes = pq.StringArray{}
	for _, s := range skips {
		i.skippedTypes = append(i.skippedTypes, s.Type)
	}
	return postgres.Collect(ctx, i.DB, func(id *string) []any { return []any{id} }, i.query(skippedIDsSQL), i.Consumer, i.Topic, i.skippedTypes)
}
