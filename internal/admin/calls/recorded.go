package calls

import (
	"context"
	_ "embed"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/of_event.sql
var ofEventSQL string

// maxSteps is how many calls of one event OfEvent reads.
const maxSteps = 100

// Recorded is a call of an event, with or without an outcome. The command "dlq show" prints it as JSON.
type Recorded struct {
	Consumer   string     `json:"consumer"`
	Step       string     `json:"step"`
	State      string     `json:"state"` // begun or done
	Key        string     `json:"idempotency_key"`
	BegunAt    time.Time  `json:"begun_at"`
	DoneAt     *time.Time `json:"done_at"`
	ByOperator bool       `json:"by_operator"` // an operator has recorded the outcome
	EventState string     `json:"-"`           // "" = the event has no inbox row
}

// OfEvent returns the calls that a consumer has made for an event, or those of all consumers if consumer is empty. A call that its
// provider has only refused leaves no record.
func OfEvent(ctx context.Context, db postgres.Querier, schema, consumer, eventID string) ([]Recorded, error) {
	list, err := postgres.Collect(ctx, db, func(c *Recorded) []any {
		return []any{&c.Consumer, &c.Step, &c.State, &c.Key, &c.BegunAt, &c.DoneAt, &c.ByOperator, &c.EventState}
	}, postgres.Statement(ofEventSQL, schema), consumer, eventID, maxSteps)
	if err != nil {
		return nil, fmt.Errorf("list the event's calls: %w", err)
	}
	for n, c := range list {
		list[n].BegunAt = c.BegunAt.UTC()
		if c.DoneAt != nil {
			list[n].DoneAt = new(c.DoneAt.UTC())
		}
	}
	return list, nil
}

// CorrectionWarning says what a correction of its event does to the call.
func (c Recorded) CorrectionWarning() string {
	made := "may have made"
	if c.DoneAt != nil {
		made = "has made"
	}
	return fmt.Sprintf("Consumer %q %s the call %q for this event, with idempotency key %s. A correction makes that call again, with another key.",
		c.Consumer, made, c.Step, c.Key)
}

// Replaceable returns the calls of an unfinished event whose outcome an operator has recorded. f has one event id, and no period.
func Replaceable(ctx context.Context, db postgres.Querier, schema string, f Filter) (found []Call, err error) {
	all, err := OfEvent(ctx, db, schema, f.Consumer, f.EventIDs[0])
	for _, c := range all {
		unfinished := c.EventState == inbox.StateParked || c.EventState == inbox.StateBlocked || c.EventState == inbox.StateDead
		if c.ByOperator && unfinished && (f.Step == "" || f.Step == c.Step) {
			found = append(found, Call{c.Consumer, f.EventIDs[0], c.Step, c.Key, c.BegunAt, c.EventState})
		}
	}
	return found, err
}
