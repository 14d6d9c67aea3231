package calls

import (
	"context"
	_ "embed"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/of_event.sql
var ofEventSQL string

// maxSteps is how many calls of one event OfEvent reads.
const maxSteps = 100

// Recorded is a call of an event, with or without an outcome. The command "dlq show" prints it as JSON.
type Recorded struct {
	Step    string     `json:"step"`
	State   string     `json:"state"` // begun or done
	Key     string     `json:"idempotency_key"`
	BegunAt time.Time  `json:"begun_at"`
	DoneAt  *time.Time `json:"done_at"`
}

// OfEvent returns the calls that a consumer has made for an event. A call that its provider has only refused leaves no record.
func OfEvent(ctx context.Context, db postgres.Querier, schema, consumer, eventID string) ([]Recorded, error) {
	list, err := postgres.Collect(ctx, db, func(c *Recorded) []any { return []any{&c.Step, &c.State, &c.Key, &c.BegunAt, &c.DoneAt} },
		postgres.Statement(ofEventSQL, schema), consumer, eventID, maxSteps)
	if err != nil {
		return nil, fmt.Errorf("list the event's calls: %w", err)
	}
	for n, c := range list {
		if list[n].BegunAt = c.BegunAt.UTC(); c.DoneAt != nil {
			list[n].DoneAt = new(c.DoneAt.UTC())
		}
	}
	return list, nil
}
