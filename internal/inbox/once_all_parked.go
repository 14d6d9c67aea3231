package inbox

// This file has the steps of OnceAll for a slice of replayed events. Their rows exist already, so the transaction updates them to
// done. Further events may wait behind them, so it also releases their keys: it makes the next event of each key due.
// once_parked.go does the same for a single event.

import (
	"context"
	"database/sql"
	_ "embed"
	"encoding/json"
	"errors"
	"slices"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/slice_take.sql
	sliceTakeSQL string
	//go:embed sql/lock_keys.sql
	lockKeysSQL string
	//go:embed sql/release_keys.sql
	releaseKeysSQL string
)

// releaseSettingsSQL prepares a slice's transaction for the release of its keys. It restores the role, because the effect may have
// run SET LOCAL ROLE. It also restores the normal lock limit, because the effect had a very short one.
const releaseSettingsSQL = "select set_config('role', $1::text, true), set_config('lock_timeout', $2::text, true), {{by_index}}"

// takenKeys are the keys of the replayed events that a transaction of OnceAll has taken. The transaction must release them.
type takenKeys struct {
	consumer, topic string
	hashes          pq.ByteaArray

	noneParked    bool   // the slice includes the parked event of each key, so the release need not search for one
	role          string // the session's role before the effect ran
	fixedSnapshot bool   // the isolation level is above read committed, so the transaction does not see later commits
}

// takeClaimed changes the rows of replayed events to done, and returns the members that it has taken, and their keys.
// A member is missing if its event has been finished or claimed again meanwhile.
func takeClaimed(t *inboxRows, members []*member) (taken []*member, keys *takenKeys, err error) {
	first := &members[0].event
	ids, claims := make(pq.StringArray, len(members)), make(pq.Int64Array, len(members))
	for i, m := range members {
		ids[i], claims[i] = m.event.ID, m.event.Claim
	}
	keys = &takenKeys{consumer: first.Consumer, topic: first.Delivery.Topic}
	// Both lock limits are short, because all events of the slice wait together.
	takeLock := min(t.limits.LockTimeout, batchLockTimeout)
	effectLockMS := min(batchTime.Milliseconds(), t.limits.effectLockMS(members[0].budget))
	args := []any{
		postgres.Milliseconds(t.limits.IdleTimeout), postgres.Milliseconds(takeLock), // $1, $2: the limits of this statement
		first.Consumer, ids, claims, // $3 to $5
		effectLockMS, // $6: the lock limit of the effect
	}
	var idList, hashList []byte    // JSON arrays: the ids of the taken events, and the hashes of their keys
	ignoredSettings := new(string) // the statement changes settings by selecting them, which makes a column
	row := t.tx.QueryRowContext(t.ctx, t.store.SQL(sliceTakeSQL), args...)
	err = row.Scan(&idList, &hashList, &keys.noneParked, &t.xid, &keys.role, &keys.fixedSnapshot, ignoredSettings)
	if err != nil {
		return nil, nil, err
	}
	var takenIDs []string
	if err := errors.Join(json.Unmarshal(idList, &takenIDs), json.Unmarshal(hashList, &keys.hashes)); err != nil {
		return nil, nil, err
	}
	if len(takenIDs) == len(members) {
		return members, keys, nil
	}
	notTaken := func(m *member) bool { return !slices.Contains(takenIDs, m.event.ID) }
	return slices.DeleteFunc(slices.Clone(members), notTaken), keys, nil
}

// isEmpty reports whether there is no key to release. keys is nil for events that have not waited in the inbox.
func (keys *takenKeys) isEmpty() bool { return keys == nil || len(keys.hashes) == 0 }

// needSecondTx reports whether the keys must be released in a second transaction. With a fixed snapshot, the first would miss a
// follower that was stored after its start. And if the effect has ended the first transaction, nothing more can run in it.
func (keys *takenKeys) needSecondTx(endedByEffect bool) bool {
	return keys.fixedSnapshot || endedByEffect
}

// releaseIn makes the next event of each key due, as the last step of t before its commit.
func (keys *takenKeys) releaseIn(t *effectTx, endedByEffect bool) error {
	if keys.isEmpty() || keys.needSecondTx(endedByEffect) {
		return nil
	}
	if _, err := t.tx.ExecContext(t.ctx, t.store.SQL(releaseSettingsSQL), keys.role, postgres.Milliseconds(t.limits.LockTimeout)); err != nil {
		return err
	}
	return keys.release(t.ctx, t.store, t.tx, keys.noneParked)
}

// releaseAfter releases the keys in a second transaction, if releaseIn has left them. A failure is only logged, because a
// Subscriber's next sweep releases the keys too.
func (keys *takenKeys) releaseAfter(t *effectTx, endedByEffect bool) {
	if keys.isEmpty() || !keys.needSecondTx(endedByEffect) {
		return
	}
	t.endTx() // frees the connection first, because the pool may have no other for the second transaction
	ctx, cancel := postgres.Settling(t.ctx)
	defer cancel()
	const noneParked = false // the first transaction is over, so a key may have a parked event again
	err := ShortTx.Run(ctx, t.store.db, func(tx *sql.Tx) error { return keys.release(ctx, t.store, tx, noneParked) })
	if err != nil {
		t.store.logger.Info("Cannot release the next events of a slice's keys; they wait for the next sweep",
			watermill.LogFields{"consumer": keys.consumer, "topic": keys.topic, "error": err.Error()})
	}
}

// release makes the first follower of each key due, or unblocks a key that has none. noneParked says that no key has a parked
// event, which saves the search for one.
//
// It locks the keys in a statement of its own, because only the next statement sees the followers whose transactions the locks have
// waited for.
func (keys *takenKeys) release(ctx context.Context, s *Store, tx *sql.Tx, noneParked bool) error {
	scanHash := func(hash *[]byte) []any { return []any{hash} }
	locked, err := postgres.Collect(ctx, tx, scanHash, s.SQL(lockKeysSQL), keys.consumer, keys.topic, keys.hashes)
	if err != nil || len(locked) == 0 {
		return err
	}
	_, err = tx.ExecContext(ctx, s.SQL(releaseKeysSQL), keys.consumer, keys.topic, pq.ByteaArray(locked), noneParked)
	return err
}
