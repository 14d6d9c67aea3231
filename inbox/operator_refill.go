package inbox

import (
	"cmp"
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/refill_keys.sql
	refillKeysSQL string
	//go:embed sql/refill.sql
	refillTemplate string
	//go:embed sql/refill_move.sql
	refillMoveSQL string
	//go:embed sql/refill_first.sql
	refillFirstSQL string
	//go:embed sql/refill_release.sql
	refillReleaseSQL string
	//go:embed sql/refill_renew.sql
	refillRenewSQL string
	//go:embed sql/refill_waiting.sql
	refillWaitingSQL string
)

// Only refillHandledSQL names the column handled_before, because a peer's tables may lack it.
var (
	refillSQL        = strings.ReplaceAll(refillTemplate, "{{handled_before}}", "")
	refillHandledSQL = strings.ReplaceAll(refillTemplate, "{{handled_before}}", ", handled_before")
)

// unskipSQL deletes the rows of skipped events, so that refill.sql stores these events.
const unskipSQL = `select count(*) from {{schema}}.unskip($1::text, $2::text[])`

// Refill is for Millrace's own packages.
//
// It puts an event that its consumer never received into the inbox, and a Subscriber emits it like a parked event. Deliveries
// with the same record key wait behind it. Refilled events of one key are handled in the order of place, even if other events
// arrive between the calls.
//
// The first event of a key waits until hold has passed or you call ReleaseRefilled. That gives you time to refill the key's other
// events.
//
// The outcome is Parked, Blocked, or Duplicate if the event has a row already. See Bury for ctx and errors.
func (s *Store) Refill(ctx context.Context, e Event, place int64, hold time.Duration) (Outcome, error) {
	return s.refillOne(ctx, e, place, hold, replaced{})
}

func (s *Store) refillOne(ctx context.Context, e Event, place int64, hold time.Duration, old replaced) (Outcome, error) {
	return s.settle(ctx, e, "refill", func(tx *sql.Tx, e Event) (Outcome, error) {
		r := refilling{Store: s, consumer: e.Consumer, topic: e.Delivery.Topic, events: []Event{e}, places: []int64{place}, hold: hold, holdKeyless: true, replaced: old}
		err := shortTx.Apply(ctx, tx)
		if err == nil {
			err = r.run(ctx, tx)
		}
		switch {
		case err != nil:
			return 0, infrastructure("refill", err)
		case r.stored[e.ID] == StateParked:
			return Parked, nil
		case r.stored[e.ID] == StateBlocked:
			return Blocked, nil
		}
		return Duplicate, nil
	})
}

// RefillAll is for Millrace's own packages.
//
// It does what Refill does for many events of a consumer and a topic, each with its place, in one transaction. An event without a
// key is due at once. It then ends the hold of the complete keys, and returns how many events had no row.
func (s *Store) RefillAll(ctx context.Context, consumer, topic string, events []Event, places []int64, hold time.Duration, complete [][]byte) (added int, err error) {
	r := refilling{Store: s, consumer: consumer, topic: topic, events: events, places: places, hold: hold, complete: complete}
	return r.all(ctx)
}

// RefillSkipped is for Millrace's own packages.
//
// It does what RefillAll does, and also replaces the rows that say that an event was skipped.
func (s *Store) RefillSkipped(ctx context.Context, consumer, topic string, events []Event, places []int64, hold time.Duration, complete [][]byte) (added int, err error) {
	r := refilling{Store: s, consumer: consumer, topic: topic, events: events, places: places, hold: hold, complete: complete, replaced: replaced{skipped: true}}
	return r.all(ctx)
}

func (r *refilling) all(ctx context.Context) (added int, err error) {
	if len(r.places) != len(r.events) {
		return 0, fmt.Errorf("inbox: refill: %d places for %d events", len(r.places), len(r.events))
	}
	for repeats := 0; ; repeats++ { // a consumer that handles one of the keys takes its locks in another order
		err = shortTx.Run(ctx, r.db, func(tx *sql.Tx) error { return r.run(ctx, tx) })
		if err == nil || !failure.LostRace(err) || repeats == maxRepeats || !pauseBeforeRepeat(ctx, repeats) {
			break
		}
	}
	switch {
	case err == nil:
		return len(r.stored), nil
	case postgres.Unencodable(err) && len(r.events) > 0:
		return r.oneByOne(ctx)
	}
	return 0, infrastructure("refill", err)
}

// refilling is one transaction that refills events.
type refilling struct {
	*Store
	consumer, topic string
	events          []Event
	places          []int64
	hold            time.Duration
	holdKeyless     bool
	complete        [][]byte // record keys
	replaced

	stored map[string]string // the result: the states of the added events, by id
}

// replaced says which rows a refill replaces. The zero value replaces none.
type replaced struct {
	skipped bool
	handled *period // in which their events took effect
}

// refillRow is an event as refill.sql takes it.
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
	Free      bool            `json:"free"`  // no event of its key was waiting
	First     bool            `json:"first"` // of a free key
	Held      bool            `json:"held"`

	HandledBefore time.Time `json:"handled_before,omitzero"`
}

func (r *refilling) run(ctx context.Context, tx *sql.Tx) error {
	rows, err := r.rows()
	if err != nil {
		return err
	}
	hashes, complete := r.keys(rows)
	free, err := postgres.Collect(ctx, tx, func(hash *string) []any { return []any{hash} }, r.query(refillKeysSQL), r.consumer, r.topic, hashes)
	if err != nil {
		return err
	}
	if r.handled != nil {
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
	_, err = tx.ExecContext(ctx, r.query(refillFirstSQL), r.consumer, r.topic, r.hold.Milliseconds(), hashes, complete)
	return err
}

// rows returns the events in the order of their places.
func (r *refilling) rows() ([]refillRow, error) {
	rows := make([]refillRow, len(r.events))
	for i, e := range r.events {
		e.Consumer, e.handledAgain = r.consumer, r.handled != nil
		headers, err := e.storedHeaders()
		if err := errors.Join(err, e.Validate()); err != nil {
			return nil, err
		}
		at, hash := e.coordinates(), sha256.Sum256(e.Payload)
		rows[i] = refillRow{
			ID: e.ID, Partition: at[1], Offset: at[2], Time: at[3], Hash: hash[:], Key: e.Delivery.Key, Payload: e.Payload, Headers: headers,
			KeyHash: r.keyHashOf(e), Place: r.places[i],
		}
		if string(e.Delivery.Key) == columns.NoKey { // it only orders the event
			rows[i].Key = nil
		}
		rows[i].Held = rows[i].KeyHash != nil || r.holdKeyless
	}
	slices.SortStableFunc(rows, func(a, b refillRow) int { return cmp.Compare(a.Place, b.Place) })
	return rows, nil
}

// keys returns the distinct hashes of all keys, and for each whether it is complete.
func (r *refilling) keys(rows []refillRow) (hashes pq.ByteaArray, complete pq.BoolArray) {
	hashes, complete = pq.ByteaArray{}, pq.BoolArray{}
	listed := map[string]bool{}
	list := func(hash []byte, isComplete bool) {
		if hash != nil && !listed[string(hash)] {
			listed[string(hash)], hashes, complete = true, append(hashes, hash), append(complete, isComplete)
		}
	}
	for _, key := range r.complete {
		list(Event{Delivery: event.Delivery{Key: key}}.keyHash(), true)
	}
	for _, row := range rows {
		list(row.KeyHash, false)
	}
	return hashes, complete
}

// markFree marks the rows whose keys had no waiting event, and the first row of each such key.
func markFree(rows []refillRow, free []string) {
	first := make(map[string]bool, len(free))
	for _, hash := range free {
		first[hash] = true
	}
	for i := range rows {
		row := &rows[i]
		if row.KeyHash == nil {
			row.Free, row.First = true, true
		} else if row.First, row.Free = first[string(row.KeyHash)]; row.First {
			first[string(row.KeyHash)] = false
		}
	}
}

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
		if _, err := tx.ExecContext(ctx, r.query(unskipSQL), r.consumer, idsOf(rows)); err != nil {
			return err
		}
	}
	r.stored = make(map[string]string, len(rows))
	return postgres.Each(ctx, tx, r.query(statement), []any{r.consumer, r.topic, r.hold.Milliseconds(), string(document)}, func(scan postgres.Scan) error {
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

// move gives their places to the events that had a row. They may be blocked behind later events.
func (r *refilling) move(ctx context.Context, tx *sql.Tx, rows []refillRow) error {
	var ids pq.StringArray
	var places pq.Int64Array
	for _, row := range rows {
		if r.stored[row.ID] == "" && row.KeyHash != nil {
			ids, places = append(ids, row.ID), append(places, row.Place)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	_, err := tx.ExecContext(ctx, r.query(refillMoveSQL), r.consumer, r.topic, ids, places)
	return err
}

// oneByOne uses Refill, which knows what to do if the database's encoding lacks a character.
func (r *refilling) oneByOne(ctx context.Context) (added int, err error) {
	for i, e := range r.events {
		e.Consumer = r.consumer
		e.Delivery.Topic = r.topic
		hold := r.hold
		if r.keyHashOf(e) == nil {
			hold = 0
		}
		outcome, err := r.refillOne(ctx, e, r.places[i], hold, r.replaced)
		if err != nil {
			return added, err
		}
		if outcome != Duplicate {
			added++
		}
	}
	_, err = r.RefillAll(ctx, r.consumer, r.topic, nil, nil, r.hold, r.complete)
	return added, err
}

// ReleaseRefilled is for Millrace's own packages.
//
// It ends the hold that Refill put on a record key, or on all keys if key is nil. A key without a hold is not
// changed.
func (s *Store) ReleaseRefilled(ctx context.Context, consumer, topic string, key []byte) error {
	e := Event{Delivery: event.Delivery{Key: key}}
	if _, err := postgres.Exec(ctx, s.db, s.query(refillReleaseSQL), consumer, topic, postgres.Nullable(e.keyHash())); err != nil {
		return fmt.Errorf("inbox: release: %w", err)
	}
	return nil
}

// HoldRefilled is for Millrace's own packages.
//
// It renews the holds that Refill put on a consumer's events of one topic. They end when hold has passed after this
// call.
func (s *Store) HoldRefilled(ctx context.Context, consumer, topic string, hold time.Duration) error {
	if _, err := postgres.Exec(ctx, s.db, s.query(refillRenewSQL), consumer, topic, hold.Milliseconds()); err != nil {
		return fmt.Errorf("inbox: hold: %w", err)
	}
	return nil
}

// RefillWaiting is for Millrace's own packages.
//
// It counts a consumer's parked and blocked events of one topic, up to limit. It omits keys that Refill still holds.
// The limit must be positive.
func (s *Store) RefillWaiting(ctx context.Context, consumer, topic string, limit int) (n int, err error) {
	if limit < 1 {
		return 0, errors.New("inbox: waiting: the limit is not above 0")
	}
	err = shortTx.Run(ctx, s.db, func(tx *sql.Tx) error {
		return tx.QueryRowContext(ctx, s.query(refillWaitingSQL), consumer, topic, limit).Scan(&n)
	})
	if err != nil {
		return 0, fmt.Errorf("inbox: waiting: %w", err)
	}
	return n, nil
}
