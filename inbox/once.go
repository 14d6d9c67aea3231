package inbox

import (
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/postgres"
)

// ErrPayloadMismatch means that the inbox knows the event_id with a different payload. The error is permanent.
var ErrPayloadMismatch = errors.New("another payload was handled under this event_id")

// ErrBlocked means that an event was not handled because an event with its record key is parked. Call Store.ParkBehind to let it
// wait. The error also wraps ErrInfrastructure, so code that does not check for ErrBlocked delivers the event again.
var ErrBlocked = errors.New("events of this key are parked")

var (
	//go:embed sql/mark.sql
	markSQL string
	//go:embed sql/mark_plain.sql
	markPlainSQL string
	//go:embed sql/take.sql
	takeSQL string
	//go:embed sql/duplicate.sql
	duplicateSQL string
	//go:embed sql/known.sql
	knownSQL string
)

// Once runs effect in the transaction that writes the event's inbox row. The event therefore takes effect once for its consumer,
// despite redeliveries, crashes and takeovers. Once records duplicates and mismatches without running effect. When a parked event
// takes effect, the same transaction makes the next event of its key due.
//
// The effect must neither commit nor roll back. Its context carries the transaction (event.TxFromContext) and ends with ctx or at
// the time limit. An error, a panic or runtime.Goexit rolls the transaction back. After a successful effect, Once commits even if
// ctx has ended.
//
// Until ctx ends, Once waits for a connection and for any transaction that handles the same event. The effect's time limit starts
// after that wait. If the pool has a limit (SetMaxOpenConns), the effects of all its Stores leave two connections free, or one in a
// pool of two or three. The commit is durable even if synchronous_commit is off.
//
// The error wraps:
//   - ErrInfrastructure if the database failed, and also ErrOutcomeUnknown if the answer to COMMIT was lost.
//   - ErrInfrastructure if the effect timed out after waiting had left it less than half its time before the deadline of ctx.
//     That does not count as an attempt.
//   - ErrPayloadMismatch if the event_id is known with another payload.
//   - ErrBlocked if an event with the same record key is parked.
//   - The effect's own error otherwise, and also context.DeadlineExceeded if the effect timed out.
func (s *Store) Once(ctx context.Context, e Event, limits Limits, effect func(ctx context.Context, tx *sql.Tx) error) (Outcome, error) {
	if err := errors.Join(e.Validate(), limits.Validate()); err != nil {
		return 0, fmt.Errorf("inbox: %w", err)
	}
	limits.setDefaults()
	due := limits.handlerTime(ctx)
	if limits.IdleTimeout == 0 {
		limits.IdleTimeout = due + idleMargin
	}
	e, err := s.recognize(ctx, e)
	if err != nil {
		return 0, err
	}

	// The transaction must outlive ctx to commit during a shutdown. Until the event is taken, ctx still cancels it, so a shutdown
	// never waits for a connection or a lock. After that, the transaction has its own time limit.
	txCtx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	detach := context.AfterFunc(ctx, cancel)
	defer detach()
	slot, err := s.pool.acquire(txCtx, s.db)
	if err != nil {
		return 0, err
	}
	defer slot.release()
	tx, held, endTx, err := postgres.Hold(txCtx, s.db, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		return 0, infrastructure("begin", err)
	}
	defer endTx()

	taken, key, role, err := s.take(txCtx, tx, e, limits, due)
	if err != nil && e.idRefused(err) {
		return 0, event.Permanent(fmt.Errorf("inbox: the database's encoding cannot store the event_id: %w", err))
	}
	if err != nil {
		return 0, infrastructure("take event", err)
	}
	if !taken {
		return s.disposed(txCtx, tx, e)
	}
	if !detach() {
		return 0, infrastructure("take event", context.Cause(ctx))
	}

	allowed := limits.handlerTime(ctx)
	limit := time.AfterFunc(max(due, limits.IdleTimeout)+postgres.SettleTimeout, cancel)
	defer limit.Stop()
	run, effectCtx, done := s.newEffectRun(ctx, e.Consumer, tx, held, allowed)
	defer done()
	left, err := run.later.close(effect(&run.witness, tx))
	held.Release()
	if err == nil && left {
		var stop context.CancelFunc
		effectCtx, stop = settling(effectCtx, txCtx, limit)
		defer stop()
		err = insertQueued(effectCtx, tx, []*queue{&run.later})
	}
	rollsBack := err != nil
	defer context.AfterFunc(ctx, func() { // a silent database must not delay a shutdown or a retry
		if rollsBack || errors.Is(ctx.Err(), context.Canceled) {
			time.AfterFunc(postgres.LastWords, cancel)
		}
	})()
	if err != nil {
		err = attribute(txCtx, tx, slot.explain(&run.witness, err, allowed))
		return 0, s.failed(effectCtx, tx.Rollback(), err, allowed < due/2)
	}
	if txCtx.Err() != nil { // here it is certain that no COMMIT was sent; after Commit it is not
		return 0, rolledBack(effectCtx, tx.Rollback(), sql.ErrTxDone, allowed < due/2)
	}
	if err := s.releaseAs(txCtx, tx, role, key); err != nil {
		return 0, notReleased(tx.Rollback(), err)
	}
	if err := tx.Commit(); err != nil {
		return 0, notCommitted(err)
	}
	return Applied, nil
}

// Outcome is the result of a delivery. Acknowledge the message for every outcome except NotBlocked.
type Outcome int

const (
	// Applied means that this call's transaction committed.
	Applied Outcome = iota + 1
	// Duplicate means that another delivery has dealt with the event or is doing so. At most, this delivery was recorded.
	Duplicate
	// Parked means that the event will be attempted again later.
	Parked
	// Blocked means that the event waits behind others of its record key.
	Blocked
	// NotBlocked means that the event's key is free again. Handle the event.
	NotBlocked
)

// take inserts the event's row, or changes a parked or returned event's row to done. For a parked row it also returns the key to
// release later, and the database role to release it with. The effect may take due.
func (s *Store) take(ctx context.Context, tx *sql.Tx, e Event, limits Limits, due time.Duration) (taken bool, key recordKey, role string, err error) {
	var returned []byte
	if !e.Replayed {
		taken, err = s.insert(ctx, tx, e, limits, due)
		if taken || err != nil || !e.Returned.Own {
			return taken, recordKey{}, "", err
		}
		hash := sha256.Sum256(e.Payload)
		returned = hash[:]
	}
	key.consumer = e.Consumer
	err = tx.QueryRowContext(ctx, s.query(takeSQL), postgres.Milliseconds(limits.IdleTimeout), postgres.Milliseconds(limits.LockTimeout),
		e.Consumer, e.ID, e.attempts(), e.Claim, limits.effectLock(due), nullable(returned)).Scan(&key.topic, &key.hash, &role, new(string))
	if errors.Is(err, sql.ErrNoRows) {
		return false, recordKey{}, "", nil
	}
	if !e.Replayed { // a dead letter blocks no key
		key = recordKey{}
	}
	return err == nil, key, role, err
}

// skipsAfterMiss is how many events go straight to mark.sql after mark_plain.sql has inserted nothing. Otherwise every duplicate, and
// every event in a session with its own settings, would need both statements.
const skipsAfterMiss = 1000

// insert returns false if the event has a row already or its key is blocked.
func (s *Store) insert(ctx context.Context, tx *sql.Tx, e Event, limits Limits, due time.Duration) (bool, error) {
	effectLock := limits.effectLock(due)
	if s.noPrepare {
		n, _, err := s.insertAll(ctx, tx, []*Event{new(e)}, limits, effectLock)
		return n == 1, err
	}
	hash := sha256.Sum256(e.Payload)
	args := slices.Concat([]any{e.Consumer, e.ID, e.attempts()}, e.coordinates(), []any{hash[:], nullable(e.keyHash())})
	limit := "set local idle_in_transaction_session_timeout = '" + postgres.Milliseconds(limits.IdleTimeout) +
		"'; set local lock_timeout = '" + postgres.Milliseconds(limits.LockTimeout) + "';"
	if effectLock == limits.LockTimeout.Milliseconds() && s.skipPlain.Add(-1) < 0 { // only mark.sql gives the effect its own lock limit
		if n, err := postgres.Affected(s.markPlain.begin(ctx, tx, limit, args...)); n == 1 || err != nil {
			return n == 1, err
		}
		s.skipPlain.Store(skipsAfterMiss)
	}
	n, err := postgres.Affected(s.mark.begin(ctx, tx, limit, append(args, effectLock)...))
	return n == 1, err
}

// recognize gives a returned event the id of its record, if the consumer has handled that record as an event of its own.
func (s *Store) recognize(ctx context.Context, e Event) (Event, error) {
	if e.Returned.RecordID == "" {
		return e, nil
	}
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	var known bool
	err := postgres.QueryRow(ctx, s.db, s.query(knownSQL), e.Consumer, e.Returned.RecordID).Scan(&known)
	if err != nil && !postgres.Unencodable(err) { // no row has an id that the database cannot encode
		return Event{}, infrastructure("look up returned record", err)
	}
	if known {
		e.ID, e.Returned = e.Returned.RecordID, Returned{}
	}
	return e, nil
}

// disposed ends a delivery that take refused. Either the event has a row already, or its key is blocked.
func (s *Store) disposed(ctx context.Context, tx *sql.Tx, e Event) (Outcome, error) {
	if e.Replayed {
		return Duplicate, nil
	}
	same, err := s.recordDuplicate(ctx, tx, e)
	switch {
	case errors.Is(err, sql.ErrNoRows): // if retention has just deleted the row instead, ParkBehind returns NotBlocked
		return 0, infrastructure("take event", ErrBlocked)
	case err != nil:
		return 0, err
	}
	if err := tx.Commit(); err != nil {
		return 0, infrastructure("record duplicate", err)
	}
	if !same {
		return 0, event.Permanent(fmt.Errorf("inbox: %w", ErrPayloadMismatch))
	}
	return Duplicate, nil
}

// recordDuplicate records a delivery whose event has a row already, and reports whether the payloads match. Every error wraps
// ErrInfrastructure, and also sql.ErrNoRows if there is no row.
func (s *Store) recordDuplicate(ctx context.Context, tx *sql.Tx, e Event) (same bool, err error) {
	hash := sha256.Sum256(e.Payload)
	place := e.coordinates()[:3]
	err = tx.QueryRowContext(ctx, s.query(duplicateSQL), append(append([]any{e.Consumer, e.ID}, place...), hash[:])...).Scan(&same)
	if err != nil {
		return false, infrastructure("record duplicate", err) // if retention has just deleted the row, the next delivery inserts it
	}
	return same, nil
}
