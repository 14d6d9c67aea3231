package inboxstore

// This file adds the refill of events that have already taken effect, for example to run them again after a handler's bug is fixed.
// Their inbox rows would make them duplicates, so the refill replaces those rows. refill.go explains refills.
//
// The SQL function reopen_handled deletes a row only if its effect lies in the given past period, so a second run finds none.

import (
	"context"
	"database/sql"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
)

// reopenSQL deletes the rows of the named events that took effect in a period, and returns when each did.
const reopenSQL = `select id, handled_at from {{schema}}.reopen_handled($1::text, $2::text, $3::text[], $4::timestamptz, $5::timestamptz)`

// handledBeforeSQL returns when an event took effect before it was refilled, or null.
const handledBeforeSQL = `select (select handled_before from {{schema}}.inbox i where consumer = (select $1::text) and event_id = $2::text)`

// keyHashOf returns the hash of the key under which a refilled event waits, or nil if it needs no order. A refill of handled events
// keeps those without a key in order too. So it uses WaitHash, which gives them all the hash of one placeholder key.
func (r *refilling) keyHashOf(e inbox.Event) []byte {
	if r.Handled {
		return e.WaitHash()
	}
	return e.KeyHash()
}

// reopen deletes the inbox rows of the events that took effect in the batch's period. It returns only those events, with
// HandledBefore set. Any other event has changed since the refill was planned: another refill has taken it, or it was erased or
// deleted by retention.
func (r *refilling) reopen(ctx context.Context, tx *sql.Tx, rows []refillRow) ([]refillRow, error) {
	times := make(map[string]time.Time, len(rows)) // when each event took effect, if its row was deleted
	args := []any{r.Consumer, r.Topic, idsOf(rows), r.Since, r.Until}
	err := postgres.Each(ctx, tx, r.SQL(reopenSQL), args, func(scan postgres.Scan) error {
		var id string
		var at time.Time
		err := scan(&id, &at)
		times[id] = at
		return err
	})
	for i := range rows {
		rows[i].HandledBefore = times[rows[i].ID].UTC()
	}
	return slices.DeleteFunc(rows, func(row refillRow) bool { return row.HandledBefore.IsZero() }), err
}
