package inbox

// This file gives an operator's correction the place of its parked or blocked original. Behind that original, it would wait for an event
// that cannot succeed. Behind the key's later events, it would overwrite their newer data.
//
// The operator's transaction does this for the consumer that it corrects. Each other consumer does it when the correction arrives.

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/format/header"
)

var (
	//go:embed sql/original_waiting.sql
	originalWaitingSQL string
	//go:embed sql/correction_key.sql
	correctionKeySQL string
	//go:embed sql/correction_store.sql
	correctionStoreSQL string
)

const supersedeSQL = `update {{schema}}.inbox set state = 'superseded', due_at = null, updated_at = {{schema}}.clock() ` +
	`where consumer = (select $1::text) and event_id = $2::text`

// A call, or a handler without a transaction, locks no row. It may still succeed, and the correction would then be a second effect.
var errOriginalRuns = errors.New("a handler has the original of this correction, so the correction is delivered again")

// waitingOriginal is the parked or blocked row whose place a correction takes.
type waitingOriginal struct {
	rowID    string
	orderKey recordKey // the events among which it waits
	keyBytes []byte    // the key of its record; nil if that has none
	version  string    // its aggregate version, or ""
	running  bool      // a process has claimed it
}

// lockOriginal finds and locks the first original of the correction e that is parked or blocked. It returns nil if there is none.
func (s *Store) lockOriginal(ctx context.Context, tx *sql.Tx, e Event) (*waitingOriginal, error) {
	c, _ := header.CorrectionOf(e.Headers)
	var rowIDs pq.StringArray
	var payloadHashes pq.ByteaArray
	for _, o := range c.Originals {
		for _, possibleRowID := range []string{o.Row, o.EventID} {
			rowIDs, payloadHashes = append(rowIDs, possibleRowID), append(payloadHashes, o.PayloadHash)
		}
	}
	found := waitingOriginal{orderKey: recordKey{consumer: e.Consumer, topic: e.Delivery.Topic}}
	var keyless bool
	limit := postgres.Milliseconds(postgres.SettleTimeout) // both for idle time and for locks
	err := tx.QueryRowContext(ctx, s.SQL(originalWaitingSQL), limit, limit, e.Consumer, e.Delivery.Topic, rowIDs, payloadHashes).
		Scan(&found.rowID, &found.orderKey.hash, &found.keyBytes, &keyless, &found.version, &found.running)
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return nil, nil
	case err != nil:
		return nil, infrastructure("find the original", err)
	}
	found.keyBytes = Present(found.keyBytes, keyless)
	return &found, nil
}

// takeOriginalsPlace is the work of ParkBehind for a correction whose original waits. The outcome is Blocked, even if the correction is
// due at once, or Duplicate if it has a row already.
func (s *Store) takeOriginalsPlace(ctx context.Context, tx *sql.Tx, e Event, original *waitingOriginal) (_ Outcome, err error) {
	const step = "replace the original"
	if original.running {
		return 0, infrastructure(step, errOriginalRuns)
	}
	e.Delivery.Key = original.keyBytes // the correction's record lacks a key that is not text
	if e.Headers, err = header.InPlaceOf(e.Headers, original.version); err != nil {
		return 0, err
	}
	stored, err := s.StoreInPlaceOf(ctx, tx, e, original.rowID, original.orderKey.hash)
	if err != nil {
		return 0, infrastructure(step, err)
	}
	if !stored {
		return s.alreadyThere(ctx, tx, e, original.orderKey)
	}
	if _, err := tx.ExecContext(ctx, s.SQL(supersedeSQL), e.Consumer, original.rowID); err != nil {
		return 0, infrastructure(step, err)
	}
	if err := s.release(ctx, tx, original.orderKey); err != nil {
		return 0, infrastructure(step, err)
	}
	return Blocked, nil
}

// StoreInPlaceOf stores the correction e in the place that the row originalID has among the events of the key with keyHash, which may be
// nil. It returns false if e has a row already. Afterwards, close the original and release the key, in that order.
func (s *Store) StoreInPlaceOf(ctx context.Context, tx *sql.Tx, e Event, originalID string, keyHash []byte) (stored bool, err error) {
	columns, err := e.columns()
	if err != nil {
		return false, err
	}
	if keyHash != nil {
		if _, err := tx.ExecContext(ctx, s.SQL(correctionKeySQL), e.Consumer, e.Delivery.Topic, keyHash); err != nil {
			return false, err
		}
	}
	args := append([]any{e.Consumer, originalID, postgres.Nullable(keyHash), e.ID}, columns...)
	inserted, err := postgres.Affected(tx.ExecContext(ctx, s.SQL(correctionStoreSQL), args...))
	return inserted == 1, err
}
