package inboxstore

// This file has the transaction that stores refilled events. refilling.run shows its steps, and refill.go defines the terms.

import (
	"cmp"
	"context"
	"crypto/sha256"
	"database/sql"
	"encoding/json"
	"errors"
	"slices"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/inbox"
)

// refilling is the transaction of one Batch.
type refilling struct {
	*Store
	Batch

	stored map[string]string // the result: the states of the added events, by id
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
	free, err := postgres.Collect(ctx, tx, func(hash *string) []any { return []any{hash} }, r.SQL(refillKeysSQL), r.Consumer, r.Topic, hashes)
	if err != nil {
		return err
	}
	if r.Handled { // delete the rows of the handled events, and keep only those events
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
	_, err = tx.ExecContext(ctx, r.SQL(refillFirstSQL), r.Consumer, r.Topic, r.Hold.Milliseconds(), hashes, complete)
	return err
}

// rows returns the events in the order of their places.
func (r *refilling) rows() ([]refillRow, error) {
	rows := make([]refillRow, len(r.Events))
	for i, e := range r.Events {
		e.Consumer = r.Consumer
		e.HandledAgain = r.Handled // the stored headers then tell the handler that this is a second run
		headers, err := e.StoredHeaders()
		if err := errors.Join(err, e.Validate()); err != nil {
			return nil, err
		}
		at := e.Coordinates() // topic, partition, offset and time
		hash := sha256.Sum256(e.Payload)
		rows[i] = refillRow{
			ID: e.ID, Partition: at[1], Offset: at[2], Time: at[3], Hash: hash[:], Key: e.Delivery.Key, Payload: e.Payload, Headers: headers,
			KeyHash: r.keyHashOf(e), Place: r.Places[i],
		}
		// To keep events without a key in order, the caller can give them the placeholder key NoKey. Only its hash is stored, so the
		// handler still sees no key.
		if string(e.Delivery.Key) == columns.NoKey {
			rows[i].Key = nil
		}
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
	for _, key := range r.Complete {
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
	case r.Handled:
		statement = refillHandledSQL
	case r.Skipped:
		if _, err := tx.ExecContext(ctx, r.SQL(unskipSQL), r.Consumer, idsOf(rows)); err != nil {
			return err
		}
	}
	r.stored = make(map[string]string, len(rows))
	args := []any{r.Consumer, r.Topic, r.Hold.Milliseconds(), string(document)}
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
	_, err := tx.ExecContext(ctx, r.SQL(refillMoveSQL), r.Consumer, r.Topic, ids, places)
	return err
}
