package inbox

import (
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"encoding/hex"
	"errors"
	"fmt"
	"strings"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/errortext"
	"github.com/millrace-go/millrace/internal/postgres"
)

var (
	//go:embed sql/park.sql
	parkSQL string
	//go:embed sql/park_behind.sql
	parkBehindSQL string
	//go:embed sql/park_again.sql
	parkAgainSQL string
)

// Park stores a failed event, and a Subscriber emits it again after delay. With the policy Block, later events with the same
// record key wait for it. If that key has a parked event already, this event waits behind it.
//
// The outcome is Parked, Blocked, or Duplicate if the event has a row already. If that row has another payload, Park returns
// ErrPayloadMismatch. See Bury for ctx and the other errors.
func (s *Store) Park(ctx context.Context, e Event, d Death, delay time.Duration, policy Policy) (Outcome, error) {
	return s.settle(ctx, e, "park", func(tx *sql.Tx, e Event) (Outcome, error) {
		columns, err := e.columns()
		if err != nil {
			return 0, err
		}
		key := recordKey{e.Consumer, e.Delivery.Topic, e.keyHash()}
		if policy == Skip {
			key.hash = nil
		}
		args := append(append(settleArgs(e), e.attempts()), d.columns(e.ascii)...)
		args = append(append(args, columns...), delay.Milliseconds(), nullable(key.hash))
		outcome, err := s.insertWaiting(ctx, tx, "park", parkSQL, args)
		if outcome == Duplicate {
			return s.alreadyThere(ctx, tx, e, key)
		}
		return outcome, err
	})
}

// Policy decides whether a parked event blocks later events with the same record key.
type Policy int

const (
	// Block makes later events wait until the parked event takes effect or is dead. The events of a key stay in order.
	Block Policy = iota
	// Skip lets later events continue. The parked event takes effect after them, if at all.
	Skip
)

func (p Policy) String() string {
	if p == Skip {
		return "skip"
	}
	return "block"
}

// ParkBehind stores an event for which Once returned ErrBlocked, behind the waiting events of its record key. It counts no
// attempt.
//
// The outcome is Blocked, Duplicate if the event has a row already, or NotBlocked if the key has become free. After NotBlocked,
// handle the event. See Park for ctx and errors.
func (s *Store) ParkBehind(ctx context.Context, e Event) (Outcome, error) {
	return s.settle(ctx, e, "park behind", func(tx *sql.Tx, e Event) (Outcome, error) {
		columns, err := e.columns()
		if err != nil {
			return 0, err
		}
		args := append(append(settleArgs(e), columns...), nullable(e.keyHash()))
		var moved, blocked bool
		err = tx.QueryRowContext(ctx, s.query(parkBehindSQL), args...).Scan(&moved, &blocked)
		switch {
		case err != nil:
			return 0, infrastructure("park behind", err)
		case moved:
			return Blocked, nil
		case blocked:
			return s.alreadyThere(ctx, tx, e, recordKey{})
		}
		return NotBlocked, nil
	})
}

// ParkAgain schedules another round for an event that a Subscriber emitted, and returns Parked. If the event is not parked under
// e.Claim any more, it changes nothing and returns Duplicate. See Bury for ctx and errors.
func (s *Store) ParkAgain(ctx context.Context, e Event, d Death, delay time.Duration) (Outcome, error) {
	return s.settle(ctx, e, "park again", func(tx *sql.Tx, e Event) (Outcome, error) {
		args := append(append(settleArgs(e), e.attempts()), d.columns(e.ascii)...)
		n, err := postgres.Affected(tx.ExecContext(ctx, s.query(parkAgainSQL), append(args, e.Claim, delay.Milliseconds())...))
		switch {
		case err != nil:
			return 0, infrastructure("park again", err)
		case n == 0:
			return Duplicate, nil
		}
		return Parked, nil
	})
}

// insertWaiting runs park.sql or refill.sql. It repeats the statement if another transaction has just deleted the key's row.
func (s *Store) insertWaiting(ctx context.Context, tx *sql.Tx, doing, template string, args []any) (Outcome, error) {
	for {
		var state sql.NullString
		var placed bool
		err := tx.QueryRowContext(ctx, s.query(template), args...).Scan(&state, &placed)
		switch {
		case err != nil:
			return 0, infrastructure(doing, err)
		case state.String == StateParked:
			return Parked, nil
		case state.String == StateBlocked:
			return Blocked, nil
		case placed:
			return Duplicate, nil
		}
	}
}

// alreadyThere ends the delivery of an event that has a row. It removes the key's row if this delivery created it.
func (s *Store) alreadyThere(ctx context.Context, tx *sql.Tx, e Event, made recordKey) (Outcome, error) {
	same, err := s.recordDuplicate(ctx, tx, e)
	switch {
	case err != nil:
		return 0, err
	case !same: // this rolls back, so the next delivery records the mismatch
		return 0, fmt.Errorf("inbox: %w", ErrPayloadMismatch)
	}
	if err := s.release(ctx, tx, made); err != nil {
		return 0, infrastructure("release followers", err)
	}
	return Duplicate, nil
}

// These are the states of an event that has not taken effect but still can.
const (
	StateParked  = "parked"  // to be attempted again when it is due
	StateBlocked = "blocked" // waits behind a parked event of its key
	StateDead    = "dead"    // given up, kept for a replay
)

// Disposition says how an event that did not take effect was stored.
type Disposition struct {
	// State is one of the State constants.
	State string
	// Class is one of the Class constants, empty for an event that was not attempted because its key is blocked.
	Class string
}

// isOpen reports whether an event in the state may still take effect.
func isOpen(state string) bool {
	return state == StateParked || state == StateBlocked || state == StateDead
}

var (
	//go:embed sql/bury.sql
	burySQL string
	//go:embed sql/bury_again.sql
	buryAgainSQL string
)

// Bury stores the whole event as a dead letter, until it is replayed. If a Subscriber emitted the event, the next event of its
// key becomes due.
//
// Bury calls record in the same transaction, so you can publish a dead-letter record. The argument deaths is 1 the first time the
// event dies. A nil record publishes nothing. If another delivery has dealt with the event, Bury returns Duplicate and does not
// call record.
//
// ctx governs the whole transaction. During a shutdown, pass a context that is not cancelled but has a timeout.
//
// Database errors wrap ErrInfrastructure, and also ErrOutcomeUnknown if the answer to COMMIT was lost. Bury adds neither to an
// error of record.
func (s *Store) Bury(ctx context.Context, e Event, d Death, record func(ctx context.Context, tx *sql.Tx, deaths int) error) (Outcome, error) {
	return s.settle(ctx, e, "bury", func(tx *sql.Tx, e Event) (Outcome, error) {
		deaths, released, err := s.bury(ctx, tx, e, d)
		switch {
		case errors.Is(err, sql.ErrNoRows) && e.Replayed:
			return Duplicate, nil
		case errors.Is(err, sql.ErrNoRows):
			_, err = s.recordDuplicate(ctx, tx, e)
			return Duplicate, err
		case err != nil:
			return 0, infrastructure("bury", err)
		}
		if record != nil {
			if err := record(event.ContextWithTx(ctx, tx), tx, deaths); err != nil {
				return 0, fmt.Errorf("inbox: bury: %w", err)
			}
		}
		if err := s.release(ctx, tx, released); err != nil {
			return 0, infrastructure("release followers", err)
		}
		return Applied, nil
	})
}

// bury returns sql.ErrNoRows when there is nothing to bury.
func (s *Store) bury(ctx context.Context, tx *sql.Tx, e Event, d Death) (deaths int, released recordKey, err error) {
	args := append(settleArgs(e), e.attempts())
	args = append(args, d.columns(e.ascii)...)
	if e.Replayed {
		released.consumer = e.Consumer
		err = tx.QueryRowContext(ctx, s.query(buryAgainSQL), append(args, e.Claim)...).Scan(&deaths, &released.topic, &released.hash)
		return deaths, released, err
	}
	columns, err := e.columns()
	if err != nil {
		return 0, recordKey{}, err
	}
	err = tx.QueryRowContext(ctx, s.query(burySQL), append(args, columns...)...).Scan(&deaths)
	if errors.Is(err, sql.ErrNoRows) && e.Returned.Own { // a dead letter blocks no key, so there is none to release
		err = tx.QueryRowContext(ctx, s.query(buryAgainSQL), append(args, nil)...).Scan(&deaths, new(string), new([]byte))
	}
	return deaths, recordKey{}, err
}

// Classes of failures.
const (
	ClassTransient      = "transient"      // retried, and failed every time
	ClassPermanent      = "permanent"      // marked by event.Permanent, so not retried
	ClassUndecodable    = "undecodable"    // event.Delivery.Undecodable: the row has the record's raw bytes
	ClassPanic          = "panic"          // the handler panicked or called runtime.Goexit
	ClassTimeout        = "timeout"        // the handler ran out of time
	ClassCrash          = "crash"          // processes died while they handled the event
	ClassInfrastructure = "infrastructure" // an outage, or a database error that usually passes
)

// Death says why an event was parked or became a dead letter. Keep row data out of the texts, because they are stored unfiltered.
// Only bytes that PostgreSQL cannot store as text are replaced.
type Death struct {
	Class      string
	FirstError string
	LastError  string
	Stack      string
}

// columns are error_class, first_error, last_error, stack and fingerprint.
func (d Death) columns(ascii bool) []any {
	stored := text
	if ascii {
		stored = asciiText
	}
	return []any{stored(d.Class), stored(d.FirstError), stored(d.LastError), stored(d.Stack), Fingerprint(text(d.Class), text(d.LastError))}
}

// asciiText makes a string storable in every encoding.
func asciiText(s string) string {
	var escaped []byte
	for _, r := range text(s) {
		if beyondASCII(r) {
			escaped = fmt.Appendf(escaped, `\u%04x`, r)
		} else {
			escaped = append(escaped, string(r)...)
		}
	}
	return string(escaped)
}

// text makes a string storable.
func text(s string) string {
	return strings.ReplaceAll(strings.ToValidUTF8(s, "\uFFFD"), "\x00", "\uFFFD")
}

// Fingerprint returns 16 hexadecimal digits that identify a kind of failure. Errors of one class share a fingerprint if their
// texts differ only in quoted text, UUIDs, hexadecimal runs, numbers and short codes, such as the DE of "country DE".
func Fingerprint(class, text string) string {
	hash := sha256.New()
	hash.Write([]byte(class))
	hash.Write([]byte{0})
	hash.Write([]byte(errortext.Shape(text)))
	return hex.EncodeToString(hash.Sum(nil)[:8])
}
