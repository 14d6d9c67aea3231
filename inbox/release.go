package inbox

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/postgres"
)

var (
	//go:embed sql/lock_key.sql
	lockKeySQL string
	//go:embed sql/release.sql
	releaseSQL string
	//go:embed sql/stranded.sql
	strandedSQL string
	//go:embed sql/restore_key.sql
	restoreKeySQL string
)

const roleSQL = "select set_config('role', $1::text, true)"

// maxStranded limits how many keys one sweep releases.
const maxStranded = 1000

// recordKey identifies events that must stay in order. A nil hash means that the event needs no order.
type recordKey struct {
	consumer, topic string
	hash            []byte
}

// release makes the key's next event due, in the transaction that finishes the parked event. Call it late in that transaction,
// because its lock keeps others from parking an event of the key.
func (s *Store) release(ctx context.Context, tx *sql.Tx, key recordKey) error {
	_, err := s.releaseNext(ctx, tx, key)
	return err
}

// releaseAs restores the role before the release, because an effect may have run SET LOCAL ROLE.
func (s *Store) releaseAs(ctx context.Context, tx *sql.Tx, role string, key recordKey) error {
	if key.hash == nil {
		return nil
	}
	if _, err := tx.ExecContext(ctx, roleSQL, role); err != nil {
		return err
	}
	return s.release(ctx, tx, key)
}

func (s *Store) releaseNext(ctx context.Context, tx *sql.Tx, key recordKey) (changed bool, err error) {
	if key.hash == nil {
		return false, nil
	}
	// Without a row there is no lock. The key could then be parked and finished anew, and its new row deleted under a follower.
	if locked, err := postgres.Affected(tx.ExecContext(ctx, s.query(lockKeySQL), key.consumer, key.topic, key.hash)); locked == 0 || err != nil {
		return false, err
	}
	var released, deleted bool
	err = tx.QueryRowContext(ctx, s.query(releaseSQL), key.consumer, key.topic, key.hash).Scan(&released, &deleted)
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
	tx, endTx, err := postgres.Begin(ctx, s.db, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		return false, err
	}
	defer endTx()
	limit := postgres.Milliseconds(postgres.SettleTimeout)
	if _, err := tx.ExecContext(ctx, s.query(restoreKeySQL), limit, limit, key.consumer, key.topic, key.hash); err != nil {
		return false, err
	}
	changed, err = s.releaseNext(ctx, tx, key)
	if err != nil {
		return false, err
	}
	return changed, tx.Commit()
}

var (
	//go:embed sql/refill.sql
	refillSQL string
	//go:embed sql/refill_release.sql
	refillReleaseSQL string
	//go:embed sql/refill_renew.sql
	refillRenewSQL string
	//go:embed sql/refill_move.sql
	refillMoveSQL string
	//go:embed sql/refill_waiting.sql
	refillWaitingSQL string
)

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
	return s.settle(ctx, e, "refill", func(tx *sql.Tx, e Event) (Outcome, error) {
		columns, err := e.columns()
		if err != nil {
			return 0, err
		}
		key := recordKey{e.Consumer, e.Delivery.Topic, e.keyHash()}
		args := append(append(settleArgs(e), columns...), postgres.Nullable(key.hash), place, hold.Milliseconds())
		outcome, err := s.insertWaiting(ctx, tx, "refill", refillSQL, args)
		if outcome == Duplicate {
			err = s.refilled(ctx, tx, e, key, place)
		}
		return outcome, err
	})
}

// refilled ends the refill of an event that has a row. The event may be blocked behind later events, so it moves to its place.
// The key's row is removed if this refill created it.
func (s *Store) refilled(ctx context.Context, tx *sql.Tx, e Event, key recordKey, place int64) error {
	if key.hash == nil {
		return nil
	}
	if _, err := tx.ExecContext(ctx, s.query(refillMoveSQL), e.Consumer, e.ID, key.topic, key.hash, place); err != nil {
		return infrastructure("refill", err)
	}
	if err := s.release(ctx, tx, key); err != nil {
		return infrastructure("release followers", err)
	}
	return nil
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
	if err := postgres.QueryRow(ctx, s.db, s.query(refillWaitingSQL), consumer, topic, limit).Scan(&n); err != nil {
		return 0, fmt.Errorf("inbox: waiting: %w", err)
	}
	return n, nil
}
