package inbox

import (
	"context"
	"database/sql"
	_ "embed"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/release.sql
	releaseSQL string
	//go:embed sql/stranded.sql
	strandedSQL string
	//go:embed sql/restore_key.sql
	restoreKeySQL string
)

// lockKeySQL locks the row of a key, so no event of the key can be parked until this transaction ends. It waits for parking that has
// begun. It also applies the settings that releaseSQL needs.
const lockKeySQL = `select {{by_index}} from {{schema}}.inbox_key where consumer = $1::text and topic = $2::text and key_hash = $3::bytea for update`

const roleSQL = "select set_config('role', $1::text, true)"

// maxStranded limits how many keys one sweep releases.
const maxStranded = 1000

// recordKey identifies events that must stay in order. A nil hash means that the event needs no order.
type recordKey struct {
	consumer, topic string
	hash            []byte
}

// release makes the key's next event due, unless the key has a parked event. Call it late in a transaction, because its lock keeps
// others from parking an event of the key.
func (s *Store) release(ctx context.Context, tx *sql.Tx, key recordKey) error {
	_, err := s.releaseNext(ctx, tx, key, false)
	return err
}

// releaseFollower is release for the transaction that has finished the key's parked event.
func (s *Store) releaseFollower(ctx context.Context, tx *sql.Tx, key recordKey) error {
	_, err := s.releaseNext(ctx, tx, key, true)
	return err
}

// releaseAs restores the role before releaseFollower, because an effect may have run SET LOCAL ROLE.
func (s *Store) releaseAs(ctx context.Context, tx *sql.Tx, role string, key recordKey) error {
	if key.hash == nil {
		return nil
	}
	if _, err := tx.ExecContext(ctx, roleSQL, role); err != nil {
		return err
	}
	return s.releaseFollower(ctx, tx, key)
}

func (s *Store) releaseNext(ctx context.Context, tx *sql.Tx, key recordKey, headless bool) (changed bool, err error) {
	if key.hash == nil {
		return false, nil
	}
	// Without a row there is no lock. The key could then be parked and finished anew, and its new row deleted under a follower.
	if locked, err := postgres.Affected(tx.ExecContext(ctx, s.query(lockKeySQL), key.consumer, key.topic, key.hash)); locked == 0 || err != nil {
		return false, err
	}
	var released, deleted bool
	err = tx.QueryRowContext(ctx, s.query(releaseSQL), key.consumer, key.topic, key.hash, headless).Scan(&released, &deleted)
	return released || deleted, err
}

// sweep releases keys that are blocked although they have no parked event, and returns their number.
func (s *Store) sweep(ctx context.Context, consumer, topic string) (stranded int, err error) {
	keys, err := s.stranded(ctx, consumer, topic)
	if err != nil {
		return 0, infrastructure("sweep", err)
	}
	for _, key := range keys {
		changed, err := s.sweepKey(ctx, key)
		if err != nil {
			return stranded, infrastructure("sweep", err)
		}
		if changed {
			stranded++
		}
	}
	return stranded, nil
}

func (s *Store) stranded(ctx context.Context, consumer, topic string) ([]recordKey, error) {
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	return postgres.Collect(ctx, s.db, func(key *recordKey) []any {
		key.consumer, key.topic = consumer, topic
		return []any{&key.hash}
	}, s.query(strandedSQL), consumer, topic, maxStranded)
}

func (s *Store) sweepKey(ctx context.Context, key recordKey) (changed bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, 2*postgres.SettleTimeout) // two statements may wait for a lock
	defer cancel()
	err = postgres.Tx{}.Run(ctx, s.db, func(tx *sql.Tx) (err error) {
		limit := postgres.Milliseconds(postgres.SettleTimeout)
		if _, err := tx.ExecContext(ctx, s.query(restoreKeySQL), limit, limit, key.consumer, key.topic, key.hash); err != nil {
			return err
		}
		changed, err = s.releaseNext(ctx, tx, key, false)
		return err
	})
	return changed, err
}
