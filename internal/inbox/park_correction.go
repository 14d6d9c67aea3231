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

// takeOriginalsPlace is the work of ParkBehind for a correction. It returns 0 if none of its originals is parked or blocked.
func (s *Store) takeOriginalsPlace(ctx context.Context, tx *sql.Tx, e Event) (Outcome, error) {
	c, _ := header.CorrectionOf(e.Headers)
	var ids pq.StringArray
	var hashes pq.ByteaArray
	for _, o := range c.Originals {
		ids, hashes = append(ids, o.Row, o.EventID), append(hashes, o.PayloadHash, o.PayloadHash)
	}
	var (
		id, version      string
		keyless, running bool
		key              = recordKey{consumer: e.Consumer, topic: e.Delivery.Topic}
		originalsKey     []byte
		limit            = postgres.Milliseconds(postgres.SettleTimeout) // both for idle time and for locks
	)
	err := tx.QueryRowContext(ctx, s.SQL(originalWaitingSQL), limit, limit, key.consumer, key.topic, ids, hashes).
		Scan(&id, &key.hash, &originalsKey, &keyless, &version, &running)
	switch {
	case errors.Is(err, sql.ErrNoRows):
		return 0, nil
	case err != nil:
		return 0, infrastructure("find the original", err)
	case running:
		return 0, infrastructure("replace the original", errOriginalRuns)
	}
	e.Delivery.Key = Present(originalsKey, keyless) // the correction's record lacks a key that is not text
	if e.Headers, err = header.InPlaceOf(e.Headers, version); err != nil {
		return 0, err
	}
	stored, err := s.StoreInPlaceOf(ctx, tx, e, id, key.hash)
	if err == nil && !stored {
		return s.alreadyThere(ctx, tx, e, key)
	}
	if err == nil {
		_, err = tx.ExecContext(ctx, s.SQL(supersedeSQL), e.Consumer, id)
	}
	if err == nil {
		err = s.release(ctx, tx, key)
	}
	if err != nil {
		return 0, infrastructure("replace the original", err)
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
