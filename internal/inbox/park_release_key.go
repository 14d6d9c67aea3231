package inbox

// This file lets the events of a key continue when its parked event is finished. To release a key is to make its first blocked
// event parked and due. If no event is blocked, the release deletes the key's row in inbox_key, and new events of the key run
// normally again.
//
// Normally the transaction that finishes the parked event also releases the key. If that was missed, for example because a person
// has deleted the parked row, the key is stranded: it is blocked, but nothing would ever release it. A Subscriber's sweep finds
// such keys.
//
// One transaction may store a follower while another finishes the parked event. If the second missed that follower, the follower would
// be delayed. So both transactions lock the key's row in inbox_key:
//   - The statement that stores a follower locks the row FOR SHARE.
//   - If the transaction that finishes the parked event has seen no follower, it locks the row FOR UPDATE and looks again. It then
//     makes the follower due, or deletes the row.

import (
	"context"
	"database/sql"
	_ "embed"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/release.sql
	releaseSQL string
	//go:embed sql/restore_key.sql
	restoreKeySQL string
)

// lockKeySQL locks the row of a key, so no event of the key can be parked until this transaction ends. It waits for parking that has
// begun. {{by_index}} makes the planner use indexes for the rest of the transaction, which releaseSQL needs.
const lockKeySQL = `select {{by_index}} from {{schema}}.inbox_key where consumer = $1::text and topic = $2::text and key_hash = $3::bytea for update`

// recordKey identifies events that must stay in order. A nil hash means that the event needs no order.
type recordKey struct {
	consumer, topic string
	hash            []byte
}

// ReleaseKey works like release, for a caller that has closed or replaced a parked event. hash is the key_hash of its row.
func (s *Store) ReleaseKey(ctx context.Context, tx *sql.Tx, consumer, topic string, hash []byte) error {
	return s.release(ctx, tx, recordKey{consumer, topic, hash})
}

// release makes the key's next event due, unless the key has a parked event. Call it late in a transaction, because its lock keeps
// others from parking an event of the key.
func (s *Store) release(ctx context.Context, tx *sql.Tx, key recordKey) error {
	const noneParked = false // the statement has to check
	_, err := s.releaseNext(ctx, tx, key, noneParked)
	return err
}

// releaseFollower works like release, in the transaction that has finished the key's parked event. That transaction knows that the
// key has no parked event, which saves a search through the key's events.
func (s *Store) releaseFollower(ctx context.Context, tx *sql.Tx, key recordKey) error {
	const noneParked = true
	_, err := s.releaseNext(ctx, tx, key, noneParked)
	return err
}

// releaseNext releases the key, and reports whether that has changed anything. noneParked means that the caller knows that the key
// has no parked event.
func (s *Store) releaseNext(ctx context.Context, tx *sql.Tx, key recordKey, noneParked bool) (changed bool, err error) {
	if key.hash == nil {
		return false, nil
	}
	locked, err := postgres.Affected(tx.ExecContext(ctx, s.SQL(lockKeySQL), key.consumer, key.topic, key.hash))
	// If the key has no row, nothing is locked, so stop here. Otherwise other transactions could block the key anew meanwhile, and
	// release.sql could delete the new row while a follower is being stored behind it.
	if locked == 0 || err != nil {
		return false, err
	}
	var released, deleted bool // a blocked event has become due; the key's row is gone
	err = tx.QueryRowContext(ctx, s.SQL(releaseSQL), key.consumer, key.topic, key.hash, noneParked).Scan(&released, &deleted)
	return released || deleted, err
}

// sweepKey releases one key in a transaction of its own. A stranded key may have lost its row, which releaseNext needs for its
// lock. So sweepKey first creates the row if it is missing.
func (s *Store) sweepKey(ctx context.Context, key recordKey) (changed bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*postgres.SettleTimeout) // two statements may wait for a lock
	defer cancel()
	err = postgres.Tx{}.Run(ctx, s.db, func(tx *sql.Tx) (err error) {
		limit := postgres.Milliseconds(postgres.SettleTimeout) // both for idle time and for locks
		if _, err := tx.ExecContext(ctx, s.SQL(restoreKeySQL), limit, limit, key.consumer, key.topic, key.hash); err != nil {
			return err
		}
		const noneParked = false // an event may have been parked since the search
		changed, err = s.releaseNext(ctx, tx, key, noneParked)
		return err
	})
	return changed, err
}
