package inboxstore

// This file has the transaction that stores refilled events. refilling.run shows its steps.
//
// Each event has a place, its number in the order of the refill. A later transaction may bring an event with an earlier place, so
// the first event of a key is held: it becomes due only after a delay. The hold ends early when the caller says that the key is
// complete.

import (
	"cmp"
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
)

// runWithRetries runs the refill in a transaction of its own, and returns how many events it has added.
func (r *refilling) runWithRetries(ctx context.Context) (added int, err error) {
	if len(r.places) != len(r.events) {
		return 0, fmt.Errorf("inbox: refill: %d places for %d events", len(r.places), len(r.events))
	}
	for repeats := 0; ; repeats++ {
		err = inbox.ShortTx.Run(ctx, r.db, func(tx *sql.Tx) error { return r.run(ctx, tx) })
		// A deadlock is expected now and then, because a consumer that handles one of the keys takes its locks in another order.
		mayRepeat := err != nil && failure.LostRace(err) && repeats < inbox.MaxRepeats
		if !mayRepeat || !inbox.PauseBeforeRepeat(ctx, repeats) {
			break
		}
	}
	switch {
	case err == nil:
		return len(r.stored), nil
	case postgres.Unencodable(err) && len(r.events) > 0:
		return r.oneByOne(ctx)
	}
	return 0, failure.Infrastructure("refill", err)
}

// refilling is one transaction that refills events of one consumer and topic.
type refilling struct {
	*Store
	consumer, topic string
	events          []inbox.Event
	places          []int64       // one for each event
	hold            time.Duration // how long the first event of a key waits, unless the key is complete
	holdKeyless     bool          // an event without a key waits that long too
	complete        [][]byte      // the record keys whose holds end
	replaced

	stored map[string]string // the result: the states of the added events, by id
}

// replaced says which existing rows a refill replaces. With the zero value, an event that has a row is not refilled.
type replaced struct {
	skipped bool    // the rows of events that were skipped for lack of a route
	handled *period // the rows of events that took effect in this period; may be nil
}

// refillRow is an event in the JSON list that refill.sql takes.
type refillRow struct {
	ID        string          `json:"id"`
	Partition any             `json:"partition"`
	Offset    any             `json:"offset"`
	Time      any             `json:"time"`
	Hash      []byte          `json:"hash"`
	Key       []byte          `json:"key"`
	Payload   []byte          `json:"payload"`
	Headers   json.RawMessage `json:"headers"`
	KeyHash   []byte          `json:"key_hash"`
	Place     int64           `json:"place"`
	Free      bool            `json:"free"`  // no event of its key was waiting before this transaction
	First     bool            `json:"first"` // it is the first event of a free key, so it is parked and not blocked
	Held      bool            `json:"held"`  // if it is parked, it is due only after the hold

	HandledBefore time.Time `json:"handled_before,omitzero"`
}

// run has the steps of the transaction.
func (r *refilling) run(ctx context.Context, tx *sql.Tx) error {
	rows, err := r.rows()
	if err != nil {
		return err
	}
	hashes, complete := r.keyHashes(rows)
	// Lock the keys, so that no consumer parks or releases one of their events meanwhile. A key is free if it had no row yet.
	free, err := postgres.Collect(ctx, tx, func(hash *string) []any { return []any{hash} }, r.SQL(refillKeysSQL), r.consumer, r.topic, hashes)
	if err != nil {
		return err
	}
	if r.handled != nil { // delete the rows of the handled events, and keep only those events
		if rows, err = r.reopen(ctx, tx, rows); err != nil {
			return err
		}
	}
	markFree(rows, free)
	if err := r.insert(ctx, tx, rows); err != nil {
		return err
	}
	if err := r.move(ctx, tx, rows); err != nil {
		return err
	}
	// A key may have a new earliest event now. Make that one its parked event, and end the holds of the complete keys.
	_, err = tx.ExecContext(ctx, r.SQL(refillFirstSQL), r.consumer, r.topic, r.hold.Milliseconds(), hashes, complete)
	return err
}

// rows returns the events in the order of their places.
func (r *refilling) rows() ([]refillRow, error) {
	rows := make([]refillRow, len(r.events))
	for i, e := range r.events {
		e.Consumer = r.consumer
		e.HandledAgain = r.handled != nil // the stored headers then tell the handler that this is a second run
		headers, err := e.StoredHeaders()
		if err := errors.Join(err, e.Validate()); err != nil {
			return nil, err
		}
		at := e.Coordinates() // topic, partition, offset and time
		hash := sha256.Sum256(e.Payload)
		rows[i] = refillRow{
			ID: e.ID, Partition: at[1], Offset: at[2], Time: at[3], Hash: hash[:], Key: e.Delivery.Key, Payload: e.Payload, Headers: headers,
			KeyHash: r.keyHashOf(e), Place: r.places[i],
		}
		// To keep events without a key in order, the caller can give them the placeholder key NoKey. Only its hash is stored, so the
		// handler still sees no key.
		if string(e.Delivery.Key) == columns.NoKey {
			rows[i].Key = nil
		}
		rows[i].Held = rows[i].KeyHash != nil || r.holdKeyless
	}
	slices.SortStableFunc(rows, func(a, b refillRow) int { return cmp.Compare(a.Place, b.Place) })
	return rows, nil
}

// keyHashes returns the hashes of the complete keys and of the rows' keys, each once. complete says for each hash whether its key
// is complete.
func (r *refilling) keyHashes(rows []refillRow) (hashes pq.ByteaArray, complete pq.BoolArray) {
	hashes, complete = pq.ByteaArray{}, pq.BoolArray{}
	listed := map[string]bool{}
	list := func(hash []byte, isComplete bool) {
		if hash != nil && !listed[string(hash)] {
			listed[string(hash)] = true
			hashes = append(hashes, hash)
			complete = append(complete, isComplete)
		}
	}
	for _, key := range r.complete {
		list(inbox.Event{Delivery: event.Delivery{Key: key}}.KeyHash(), true)
	}
	for _, row := range rows {
		list(row.KeyHash, false)
	}
	return hashes, complete
}

// markFree sets Free and First of each row. free has the hashes of the keys that had no waiting event. An event without a key waits
// for no other, so it is always free and first.
func markFree(rows []refillRow, free []string) {
	needsFirst := make(map[string]bool, len(free)) // has each free key; true until the loop has met one of its rows
	for _, hash := range free {
		needsFirst[hash] = true
	}
	for i := range rows {
		row := &rows[i]
		if row.KeyHash == nil {
			row.Free, row.First = true, true
			continue
		}
		first, isFree := needsFirst[string(row.KeyHash)]
		row.First, row.Free = first, isFree
		if first {
			needsFirst[string(row.KeyHash)] = false
		}
	}
}

// insert stores the events that have no row, and notes them in r.stored. In a refill of skipped events, it first deletes the rows
// of the skips.
func (r *refilling) insert(ctx context.Context, tx *sql.Tx, rows []refillRow) error {
	document, err := json.Marshal(rows)
	if err != nil {
		return err
	}
	statement := refillSQL
	switch {
	case r.handled != nil:
		statement = refillHandledSQL
	case r.skipped:
		if _, err := tx.ExecContext(ctx, r.SQL(unskipSQL), r.consumer, idsOf(rows)); err != nil {
			return err
		}
	}
	r.stored = make(map[string]string, len(rows))
	args := []any{r.consumer, r.topic, r.hold.Milliseconds(), string(document)}
	return postgres.Each(ctx, tx, r.SQL(statement), args, func(scan postgres.Scan) error {
		var id, state string
		err := scan(&id, &state)
		r.stored[id] = state
		return err
	})
}

func idsOf(rows []refillRow) pq.StringArray {
	ids := make(pq.StringArray, len(rows))
	for i, row := range rows {
		ids[i] = row.ID
	}
	return ids
}

// move puts the events that had a row already into their places. The broker may have delivered such an event during the refill. It
// was then blocked at the end of its key, behind refilled events that should come after it.
func (r *refilling) move(ctx context.Context, tx *sql.Tx, rows []refillRow) error {
	var ids pq.StringArray
	var places pq.Int64Array
	for _, row := range rows {
		hadRow := r.stored[row.ID] == "" // insert has noted only the events that it has added
		if hadRow && row.KeyHash != nil {
			ids, places = append(ids, row.ID), append(places, row.Place)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	_, err := tx.ExecContext(ctx, r.SQL(refillMoveSQL), r.consumer, r.topic, ids, places)
	return err
}

// oneByOne refills each event in a transaction of its own, after the database's encoding has refused a character of one of them.
// refillOne can work around that.
func (r *refilling) oneByOne(ctx context.Context) (added int, err error) {
	for i, e := range r.events {
		e.Consumer = r.consumer
		e.Delivery.Topic = r.topic
		hold := r.hold
		if r.keyHashOf(e) == nil { // refillOne would hold an event without a key, but RefillAll makes it due at once
			hold = 0
		}
		outcome, err := r.refillOne(ctx, e, r.places[i], hold, r.replaced)
		if err != nil {
			return added, err
		}
		if outcome != inbox.Duplicate {
			added++
		}
	}
	_, err = r.RefillAll(ctx, r.consumer, r.topic, nil, nil, r.hold, r.complete) // only ends the holds of the complete keys
	return added, err
}
