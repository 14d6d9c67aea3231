// Package audit reads what operators have done, with one entry for each thing that they did.
//
// The table has a row for each changed event, so that the event's own history is whole. List folds those rows. It needs the
// operator's privileges.
//
//	entries, err := audit.List(ctx, db, audit.Filter{Actor: "ann", Action: "replay"})
package audit

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"math"
	"time"

	"github.com/google/uuid"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

const (
	maxLimit = 10_000
	// step is how many ids one statement reads. A page of recent entries then costs the same in a table of any size.
	step = 20_000
)

//go:embed sql/entries.sql
var entriesSQL string

const (
	// nextSQL finds where reading continues.
	nextSQL = `select coalesce(max(id), 0) from {{schema}}.audit where id < $1::bigint`
	// replayedSQL counts the events of a replay, or 0 once retention has deleted it. It also returns the id of an only event.
	replayedSQL = `select count(*), case count(*) when 1 then min(event_id) else '' end from {{schema}}.replay_event where replay_id = $1::uuid`
)

// Entry is one action of an operator. It omits the rows' details, which may hold edited metadata.
type Entry struct {
	ID      int64     `json:"id"` // of its newest row
	At      time.Time `json:"at"`
	Actor   string    `json:"actor"`
	Action  string    `json:"action"`
	Subject string    `json:"subject"` // "" = several
	Reason  string    `json:"reason"`
	EventID string    `json:"event_id"` // "" = none, or several
	JobID   string    `json:"job_id"`   // see package job; "" = none
	Events  int64     `json:"events"`   // that it changed, or that the job it began has; 0 = it is not about events
}

// Filter selects entries. An empty field matches everything.
type Filter struct {
	// Schema holds the tables. The default is "millrace".
	Schema string
	Actor  string
	// Action is a whole action, such as "inbox.replay.stop", or words of it, such as "replay".
	Action string
	// Since and Until are the first and the last time.
	Since, Until time.Time
	// Rows turns folding off: each row of the table is an entry.
	Rows bool
	// Change selects the rows that are folded into the entry with this ID.
	Change int64
	// Before continues a listing: set it to the ID of the last entry you read.
	Before int64
	// Limit is the number of entries, at most 10,000. The default is 100.
	Limit int
}

func (f *Filter) setDefaults() {
	f.Schema, f.Before, f.Limit = cmp.Or(f.Schema, postgres.DefaultSchema), cmp.Or(f.Before, math.MaxInt64), cmp.Or(f.Limit, 100)
}

// Validate returns an error that names every invalid field.
func (f Filter) Validate() error {
	f.setDefaults()
	errs := []error{postgres.ValidateSchema(f.Schema)}
	errs = append(errs, postgres.ValidateTexts(map[string]string{"Actor": f.Actor, "Action": f.Action}))
	if !f.Until.IsZero() && f.Until.Before(f.Since) {
		errs = append(errs, errors.New("Until is before Since"))
	}
	if f.Limit < 1 || f.Limit > maxLimit {
		errs = append(errs, fmt.Errorf("Limit %d is not between 1 and %d", f.Limit, maxLimit))
	}
	return errors.Join(errs...)
}

// List returns the entries that match filter, the newest first.
func List(ctx context.Context, db *sql.DB, filter Filter) ([]Entry, error) {
	filter.setDefaults()
	if err := filter.Validate(); err != nil {
		return nil, fmt.Errorf("audit: %w", err)
	}
	entries, err := list(ctx, db, filter)
	for n := 0; err == nil && n < len(entries); n++ {
		if e := &entries[n]; e.Action == "inbox.replay.begin" && uuid.Validate(e.JobID) == nil {
			err = postgres.QueryRow(ctx, db, postgres.Statement(replayedSQL, filter.Schema), e.JobID).Scan(&e.Events, &e.EventID)
		}
	}
	if err != nil {
		return nil, fmt.Errorf("audit: %w", err)
	}
	return entries, nil
}

// action identifies the rows of one entry.
type action struct{ xid, actor, action, reason string }

// part is the share of an entry that one step has read.
type part struct {
	Entry
	xid  string
	rows int64
}

func list(ctx context.Context, db *sql.DB, f Filter) ([]Entry, error) {
	var until any
	if !f.Until.IsZero() {
		until = f.Until
	}
	entries, places := []Entry{}, map[action]int{}
	newest := min(f.Before, cmp.Or(f.Change, math.MaxInt64), math.MaxInt64-1)
	// It reads the entry at Before again, to recognise its other rows. It reads one entry too many, so that the last one is whole.
	for below := newest + 1; len(entries) <= f.Limit+1; {
		var highest int64
		if err := postgres.QueryRow(ctx, db, postgres.Statement(nextSQL, f.Schema), below).Scan(&highest); err != nil {
			return nil, err
		}
		if highest == 0 {
			break
		}
		below = highest - step + 1
		parts, err := postgres.Collect(ctx, db, func(p *part) []any {
			return []any{&p.ID, &p.xid, &p.At, &p.Actor, &p.Action, &p.Subject, &p.Reason, &p.EventID, &p.JobID, &p.rows, &p.Events}
		}, postgres.Statement(entriesSQL, f.Schema), below, highest, f.Actor, f.Action, f.Since, until, f.Rows, f.Limit+2, f.Change)
		if err != nil {
			return nil, err
		}
		if f.Change != 0 && len(parts) == 0 { // a transaction's rows lie close together
			break
		}
		for _, p := range parts {
			key := action{p.xid, p.Actor, p.Action, p.Reason}
			if at, known := places[key]; known && !f.Rows {
				entries[at].Subject, entries[at].EventID, entries[at].Events = "", "", max(entries[at].Events, 1)+p.rows
				continue
			}
			places[key], entries = len(entries), append(entries, p.entry())
		}
	}
	if len(entries) > 0 && entries[0].ID == f.Before {
		entries = entries[1:]
	}
	return entries[:min(len(entries), f.Limit)], nil
}

func (p part) entry() Entry {
	e := p.Entry
	e.At = e.At.UTC()
	switch {
	case p.rows > 1:
		e.Subject, e.EventID, e.Events = "", "", p.rows
	case e.EventID != "":
		e.Events = 1
	}
	return e
}
