// Package calls finds the calls of handlers.Call and handlers.External whose outcome is unknown, and records an operator's outcome.
//
// The view external_unknown decides which calls count: those that have begun, and whose event is no longer being attempted.
package calls

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/list.sql
var listSQL string

// ErrChanged means that a call is no longer unknown.
var ErrChanged = errors.New("the call has an outcome by now, or its event is being attempted again")

// Call is a call with an unknown outcome. The command "calls list" prints it as JSON.
type Call struct {
	Consumer   string    `json:"consumer"`
	EventID    string    `json:"event_id"`
	Step       string    `json:"step"`
	Key        string    `json:"idempotency_key"`
	BegunAt    time.Time `json:"begun_at"`
	EventState string    `json:"event_state"` // "" = the event has no inbox row
}

// Filter selects calls. An empty field matches all.
type Filter struct {
	Consumer, Step string
	EventIDs       []string
	Since, Until   time.Time // of BegunAt; Until is excluded
}

// List returns up to limit unknown calls, the oldest first.
func List(ctx context.Context, db postgres.Querier, schema string, f Filter, limit int) ([]Call, error) {
	list, err := postgres.Collect(ctx, db, func(c *Call) []any { return []any{&c.Consumer, &c.EventID, &c.Step, &c.Key, &c.BegunAt, &c.EventState} },
		postgres.Statement(listSQL, schema), f.Consumer, f.Step, pq.Array(f.EventIDs), limit, f.Since, sql.NullTime{Time: f.Until, Valid: !f.Until.IsZero()})
	if err != nil {
		return nil, fmt.Errorf("list unknown calls: %w", err)
	}
	for n := range list {
		list[n].BegunAt = list[n].BegunAt.UTC()
	}
	return list, nil
}

// Record stores the outcome that the handler's later attempts get, and writes the audit. Set replace for a call from Replaceable.
// Record can return ErrChanged.
func (c Call) Record(ctx context.Context, db *sql.DB, schema string, outcome []byte, replace bool, by inbox.By) error {
	function := "record_outcome"
	if replace {
		function = "replace_outcome"
	}
	statement := "select {{schema}}." + function + "($1::text, $2::text, $3::text, $4::bytea, $5::text, $6::text)"
	var recorded bool
	err := postgres.QueryRow(ctx, db, postgres.Statement(statement, schema), c.Consumer, c.EventID, c.Step, postgres.Nullable(outcome), by.Actor, by.Reason).Scan(&recorded)
	if err == nil && !recorded {
		err = ErrChanged
	}
	if err != nil {
		return fmt.Errorf("record the outcome: %w", err)
	}
	return nil
}
