package inbox

// This file claims due events.
//
// To claim a parked or replayed event, one statement raises the row's counter claim, and moves due_at into the future. If the event is
// unfinished at due_at, another process can claim it. But the first process might still be running. So a process stores its result only
// if the row's claim and state are unchanged.
//
// A claim reads the index inbox_due_idx in the order of due_at. Each finished event leaves dead entries at the start of that index,
// and vacuum cannot remove them while an old snapshot exists. To skip them, a claim begins at the subscription's floor: the due_at
// before which the subscription knows of no event. Each claim raises the floor.
//
// A transaction can still commit an event that is due before the floor. So the floor is lowered again when one of the
// subscription's own key runs or slices ends, and when a poll finds an earlier event.
//
// A claim leaves out the rows whose type or format only another live process knows (sql/routed_here.sql). A follower that is claimed
// with its predecessor is not checked: its own transaction leaves it to that process.

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/claim.sql
var claimSQL string

// noFloor lets a claim begin at the start of the index.
var noFloor = time.Unix(0, 0).UTC()

// claimer claims the due events of one subscription.
type claimer struct {
	*setup
	working working // the events that it has claimed and that are still being handled
}

// claims is the result of claim.sql. Its times are those of the database.
type claims struct {
	events []claimed
	at     time.Time // when the claim began
	floor  time.Time // the floor for the next claim
	more   bool      // the claim has reached its limit of events or bytes, so further events may be due
}

// claim claims up to n events that are due at floor or later. With leaveForSlices, it skips the events that a slice can take. If
// some rows cannot be read, it returns the other events together with the error.
func (s *claimer) claim(n int, floor time.Time, leaveForSlices bool) (claims, error) {
	ctx, cancel := s.life.forStatement()
	defer cancel()
	statement, arguments, err := s.completeClaim(ctx, claimSQL,
		s.config.Consumer, s.topic, n, s.config.BatchBytes, s.config.ClaimTime.Milliseconds(), leaveForSlices, floor)
	if err != nil {
		return claims{floor: floor}, fmt.Errorf("inbox: claim: %w", err)
	}
	var due claims
	var rows []claimedRow
	err = s.store.inClaimTx(ctx, func(tx *sql.Tx, now time.Time) (err error) {
		due.at = now
		// Each row overwrites due.floor with its own due_at, and sets due.more. The values of the last row remain.
		columns := func(r *claimedRow) []any { return append(r.columns(), &due.floor, &due.more, &r.fingerprint) }
		rows, err = postgres.Collect(ctx, tx, columns, statement, arguments...)
		return err
	})
	if err != nil {
		return claims{floor: floor}, fmt.Errorf("inbox: claim: %w", err)
	}
	// If the claim has reached a limit, the floor is the due_at of its last event. Otherwise no event that was due at its start is
	// left.
	if !due.more {
		due.floor = due.at
	}
	var errs []error
	for i := range rows {
		e, err := rows[i].message(s.setup)
		if err != nil {
			errs = append(errs, fmt.Errorf("inbox: claim: %w", err))
			continue
		}
		due.events = append(due.events, e)
	}
	return due, errors.Join(errs...)
}

// completeClaim fills in what claim.sql and slice_claim.sql share, and returns the statement with all its arguments. The caller
// gives $1 to $7. completeClaim adds this process's id, the events that it is working on, and its routes.
//
// The id and the routes are known only if the process has declared itself in inbox_process. Otherwise it claims events of every
// type, and no other process can end its claims early when it dies.
func (s *claimer) completeClaim(ctx context.Context, statement string, arguments ...any) (_ string, _ []any, err error) {
	var own roster.Entry
	var declared bool
	if s.process != nil {
		own, declared, err = s.process.Declared(ctx, s.config.Consumer, s.topic)
		if err != nil {
			return "", nil, err
		}
	}
	var process sql.NullString
	var routes []any
	// condition limits the claim to the events that this process can handle, and routes has its parameters.
	condition := "true"
	if declared {
		process = sql.NullString{String: s.process.ID(), Valid: true}
		// Send a heartbeat if the last one is old. Otherwise other processes would take the new claims for orphans, and end them.
		if err = s.process.Refresh(ctx, roster.Silence); err != nil {
			return "", nil, err
		}
		if condition, routes, err = routedHere(own); err != nil {
			return "", nil, err
		}
	}
	statement = strings.Replace(statement, "{{attempted}}", attemptedSQL, 1)
	statement = strings.ReplaceAll(statement, "{{routed_here}}", condition)
	return s.store.SQL(statement), slices.Concat(arguments, []any{process, pq.Array(s.working.list())}, routes), nil
}

// working lists the parked events that a subscription's workers and slices have, so that its claims can leave them out. A handler
// that ignores its time limit can outlast its claim. Its event would then be claimed again and again, and occupy one worker after
// another. working is safe for concurrent use.
type working struct {
	mu  sync.Mutex
	ids []string
}

func (w *working) add(id string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	w.ids = append(w.ids, id)
}

func (w *working) remove(id string) {
	w.mu.Lock()
	defer w.mu.Unlock()
	i := slices.Index(w.ids, id)
	w.ids = slices.Delete(w.ids, i, i+1)
}

// list returns a copy of the ids. It never returns nil, which would be null in SQL.
func (w *working) list() []string {
	w.mu.Lock()
	defer w.mu.Unlock()
	return append([]string{}, w.ids...)
}
