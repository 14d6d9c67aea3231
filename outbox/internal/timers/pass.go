package timers

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/next.sql
var nextSQL string

// fireSQL fires the timers $1, and waits only for the aggregate of $2. It returns the timers that remain; an empty error means busy.
const fireSQL = `select timer_id, coalesce(error, '') from {{schema}}.fire_timers($1::bigint[], $2::bigint)`

const (
	// pageSize is the most timers in one transaction. More than 64 subtransactions would slow the whole server down.
	pageSize = 50
	// lockBound is how long a frozen firer keeps its locks, and how long a commit waits for its turn to notify.
	lockBound = 5 * time.Second
	// statementBound ends the wait for a silent server.
	statementBound = 30 * time.Second
)

// entry is a row of next.sql.
type entry struct {
	id      int64
	at, now time.Time // by the database's clock
}

// pass tries each timer that is due when it begins. It returns the ids of the busy timers, and when the next timer is due by this
// process's clock, or the zero time.
func (f *Firer) pass(ctx context.Context) (busy []int64, next time.Time, err error) {
	var began time.Time
	for page := []entry(nil); ; {
		if page, err = f.pageAfter(ctx, page); err != nil || len(page) == 0 {
			return busy, next, err
		}
		if began.IsZero() {
			began = page[0].now
		}
		var due []int64
		for _, e := range page {
			if e.at.After(began) {
				next = time.Now().Add(min(e.at.Sub(e.now), f.poll))
				break
			}
			due = append(due, e.id)
		}
		if len(due) == 0 {
			return busy, next, nil
		}
		left, refused, err := f.fire(ctx, due, 0)
		busy = append(busy, left...)
		if refused {
			next = time.Now() // the next pass learns when it is tried again
		}
		if err != nil || len(due) < pageSize {
			return busy, next, err
		}
	}
}

func (f *Firer) pageAfter(ctx context.Context, previous []entry) ([]entry, error) {
	ctx, cancel := context.WithTimeout(ctx, statementBound)
	defer cancel()
	var at sql.NullTime
	var id int64
	if len(previous) > 0 {
		last := previous[len(previous)-1]
		at, id = sql.NullTime{Time: last.at.UTC(), Valid: true}, last.id
	}
	return postgres.Collect(ctx, f.db, func(e *entry) []any { return []any{&e.id, &e.at, &e.now} },
		postgres.Statement(nextSQL, f.schema), at, id, pageSize)
}

// fireAfterWait waits for the aggregate of busy[n], and then tries the timers around it.
func (f *Firer) fireAfterWait(ctx context.Context, busy []int64, n int) (fired bool, err error) {
	first := n - n%pageSize
	left, _, err := f.fire(ctx, busy[first:min(first+pageSize, len(busy))], busy[n])
	return err == nil && !slices.Contains(left, busy[n]), err
}

// fire fires timers in one transaction. It returns the busy ones, and logs those whose event the outbox has refused.
func (f *Firer) fire(ctx context.Context, ids []int64, waitFor int64) (busy []int64, refused bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, statementBound)
	defer cancel()
	type remaining struct {
		id     int64
		reason string
	}
	var left []remaining
	err = postgres.Tx{Idle: lockBound, Lock: lockBound, Durable: true}.Run(ctx, f.db, func(tx *sql.Tx) (err error) {
		left, err = postgres.Collect(ctx, tx, func(r *remaining) []any { return []any{&r.id, &r.reason} },
			postgres.Statement(fireSQL, f.schema), pq.Array(ids), waitFor)
		return err
	})
	if err != nil {
		return nil, false, err
	}
	for _, r := range left {
		if r.reason == "" {
			busy = append(busy, r.id)
			continue
		}
		refused = true
		f.logger.Error("The outbox refused a timer's event; it is tried again until it is cancelled or replaced",
			errors.New(r.reason), watermill.LogFields{"timer_id": r.id})
	}
	return busy, refused, nil
}

// NotSetUp reports whether the schema or the role is from before timers. Everything else works then.
func NotSetUp(err error) bool {
	state := postgres.State(err)
	return state == postgres.InsufficientPrivilege || state == postgres.UndefinedTable
}

func explain(err error) error {
	if NotSetUp(err) {
		return fmt.Errorf(`run "millrace migrate up" and "millrace migrate grants": %w`, err)
	}
	return err
}

// outage reports whether the server is away, which the firer's owner notices and logs itself.
func outage(err error) bool {
	switch postgres.State(err) {
	case "", postgres.AdminShutdown, postgres.CrashShutdown, postgres.CannotConnectNow:
		return true
	}
	return postgres.Class(err) == postgres.ConnectionClass
}
