package inbox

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

// sliceTakenSQL says whether an event's transaction has committed under a claim, with an effect or as a skip.
const sliceTakenSQL = `select exists (select from {{schema}}.inbox where consumer = (select $1::text) and event_id = $2::text and state = 'done' and claim = $3::bigint)`

// releaseSettingsSQL also undoes an effect's SET LOCAL ROLE, and the short lock limit of a slice.
const releaseSettingsSQL = "select set_config('role', $1::text, true), set_config('lock_timeout', $2::text, true), {{by_index}}"

// takenKeys are the keys whose waiting events a transaction of OnceAll has taken. Their next events are released when it commits.
type takenKeys struct {
	consumer, topic string
	hashes          pq.ByteaArray
	headless        bool   // it has taken the parked event of each key
	role            string // the database role to release them with
	stale           bool   // the transaction keeps its first snapshot
}

// takeWaiting changes the rows of claimed events to done. It returns the members whose claims still held.
func (t *sharedTx) takeWaiting(members []*member) ([]*member, error) {
	first := &members[0].event
	ids, claims := make(pq.StringArray, len(members)), make(pq.Int64Array, len(members))
	for i, m := range members {
		ids[i], claims[i] = m.event.ID, m.event.Claim
	}
	keys := &takenKeys{consumer: first.Consumer, topic: first.Delivery.Topic}
	var idList, hashList []byte
	err := t.tx.QueryRowContext(t.ctx, t.store.query(sliceTakeSQL),
		postgres.Milliseconds(t.limits.IdleTimeout), postgres.Milliseconds(min(t.limits.LockTimeout, batchLockTimeout)),
		first.Consumer, ids, claims, min(batchTime.Milliseconds(), t.limits.effectLock(members[0].due))).
		Scan(&idList, &hashList, &keys.headless, &t.xid, &keys.role, &keys.stale, new(string))
	if err != nil {
		return nil, err
	}
	var taken []string
	if err := errors.Join(json.Unmarshal(idList, &taken), json.Unmarshal(hashList, &keys.hashes)); err != nil {
		return nil, err
	}
	t.keys = keys
	if len(taken) == len(members) {
		return members, nil
	}
	return slices.DeleteFunc(slices.Clone(members), func(m *member) bool { return !slices.Contains(taken, m.event.ID) }), nil
}

// releasesLater reports whether the keys need a transaction of their own: see soleTx.releaseAfterwards.
func (t *sharedTx) releasesLater() bool { return t.keys.stale || t.unsafe }

// releaseTaken makes the next event of each taken key due, as the last step before the commit.
func (t *sharedTx) releaseTaken() error {
	if t.keys == nil || len(t.keys.hashes) == 0 || t.releasesLater() {
		return nil
	}
	if _, err := t.tx.ExecContext(t.ctx, t.store.query(releaseSettingsSQL), t.keys.role, postgres.Milliseconds(t.limits.LockTimeout)); err != nil {
		return err
	}
	return t.store.releaseKeys(t.ctx, t.tx, t.keys, t.keys.headless)
}

// releaseTakenAfterwards releases the keys that the transaction could not. If it fails, a Subscriber's sweep finds them.
func (t *sharedTx) releaseTakenAfterwards() {
	if t.keys == nil || len(t.keys.hashes) == 0 || !t.releasesLater() {
		return
	}
	t.endTx()
	ctx, cancel := postgres.Settling(t.ctx)
	defer cancel()
	err := shortTx.Run(ctx, t.store.db, func(tx *sql.Tx) error { return t.store.releaseKeys(ctx, tx, t.keys, false) })
	if err != nil {
		t.store.logger.Info("Cannot release the next events of a slice's keys; they wait for the next sweep",
			watermill.LogFields{"consumer": t.keys.consumer, "topic": t.keys.topic, "error": err.Error()})
	}
}

func (s *Store) releaseKeys(ctx context.Context, tx *sql.Tx, keys *takenKeys, headless bool) error {
	locked, err := postgres.Collect(ctx, tx, func(hash *[]byte) []any { return []any{hash} }, s.query(lockKeysSQL), keys.consumer, keys.topic, keys.hashes)
	if err != nil || len(locked) == 0 {
		return err
	}
	_, err = tx.ExecContext(ctx, s.query(releaseKeysSQL), keys.consumer, keys.topic, pq.ByteaArray(locked), headless)
	return err
}
