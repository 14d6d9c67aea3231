package inbox

// This file stores events that must wait. A failed event is parked: its row has the whole event, and the time at which it is due
// again. While an event is parked, its key has a row in inbox_key, and later events of that key are stored as blocked.
// park_release_key.go lets them continue.

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	//go:embed sql/park.sql
	parkSQL string
	//go:embed sql/park_behind.sql
	parkBehindSQL string
	//go:embed sql/park_again.sql
	parkAgainSQL string
)

// leaveKeySQL detaches a parked event from its key, so that it blocks no other event any more.
const leaveKeySQL = "update {{schema}}.inbox set key_hash = null where consumer = (select $1::text) and event_id = $2::text"

// refilledRounds is how many rounds a refilled event without a key may fail while it blocks the other events without a key.
const refilledRounds = 3

var errOvertaken = errors.New(`it has no key, so later events now overtake it; it is still retried, and "millrace dlq list" shows its error`)

// Park stores a failed event, and a Subscriber emits it again after delay. With the policy Block, later events with the same
// record key wait for it. If that key has a parked event already, this event waits behind it.
//
// The outcome is Parked, Blocked, or Duplicate if the event has a row already. If that row has another payload, Park returns
// ErrPayloadMismatch. See Bury for ctx and the other errors.
func (s *Store) Park(ctx context.Context, e Event, d Death, delay time.Duration, policy Policy) (Outcome, error) {
	return s.Settle(ctx, e, "park", func(tx *sql.Tx, e Event) (Outcome, error) { return s.park(ctx, tx, e, d, delay, policy) })
}

// park is the work of Park. Its statement must be the first of tx, because it sets the transaction's time limits.
func (s *Store) park(ctx context.Context, tx *sql.Tx, e Event, d Death, delay time.Duration, policy Policy) (Outcome, error) {
	columns, err := e.columns()
	if err != nil {
		return 0, err
	}
	key := recordKey{e.Consumer, e.Delivery.Topic, e.KeyHash()}
	if e.InOrder {
		key.hash = e.WaitHash()
	}
	if policy == Skip {
		key.hash = nil // an event without a key hash blocks no other
	}
	args := append(settleArgs(e), d.counted(e)) // time limits, consumer, id, and the attempts that count
	args = append(args, d.columns(e.ascii)...)  // the failure; in ASCII if the database's encoding has refused a character
	args = append(args, columns...)             // the whole event
	args = append(args, delay.Milliseconds(), postgres.Nullable(key.hash))
	outcome, err := s.insertWaiting(ctx, tx, args)
	if outcome == Duplicate {
		return s.alreadyThere(ctx, tx, e, key)
	}
	return outcome, err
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
// attempt. A correction takes the place of its parked or blocked original instead.
//
// The outcome is Blocked, Duplicate if the event has a row already, or NotBlocked if the key has become free. After NotBlocked,
// handle the event. See Park for ctx and errors.
func (s *Store) ParkBehind(ctx context.Context, e Event) (Outcome, error) {
	return s.Settle(ctx, e, "park behind", func(tx *sql.Tx, e Event) (Outcome, error) {
		if e.isCorrection() {
			original, err := s.lockOriginal(ctx, tx, e)
			if err != nil {
				return 0, err
			}
			if original != nil {
				return s.takeOriginalsPlace(ctx, tx, e, original)
			}
		}
		columns, err := e.columns()
		if err != nil {
			return 0, err
		}
		args := append(settleArgs(e), columns...)
		args = append(args, e.WaitHash()) // the key to wait for; an event without a key has a placeholder
		var stored, keyBlocked bool
		err = tx.QueryRowContext(ctx, s.SQL(parkBehindSQL), args...).Scan(&stored, &keyBlocked)
		switch {
		case err != nil:
			return 0, infrastructure("park behind", err)
		case stored:
			return Blocked, nil
		case keyBlocked: // only an existing row can have prevented the insert
			return s.alreadyThere(ctx, tx, e, recordKey{}) // this statement creates no row in inbox_key, so no key needs a release
		}
		return NotBlocked, nil
	})
}

// ParkAgain schedules another round for an event that a Subscriber emitted, and returns Parked. If the event is not parked under
// e.Claim any more, it changes nothing and returns Duplicate. See Bury for ctx and errors.
func (s *Store) ParkAgain(ctx context.Context, e Event, d Death, delay time.Duration) (Outcome, error) {
	return s.ParkAgainWithPolicy(ctx, e, d, delay, Block)
}

// ParkAgainWithPolicy works like ParkAgain. With Skip, the event also stops blocking its key. That step is needed because a replayed
// or refilled event blocks its key at first, whatever the consumer's policy is. Block leaves the key as it is.
//
// An event without a key that was not refilled gets Skip, unless it comes from a pipeline's or router's handler that runs alone.
//
// A refilled event without a key blocks all such events of its topic. So it gets Skip from its fourth round on, unless its
// handler has asked to wait. The store then logs an error, because that event loses its order.
func (s *Store) ParkAgainWithPolicy(ctx context.Context, e Event, d Death, delay time.Duration, policy Policy) (Outcome, error) {
	var losesOrder bool // the transaction sets it; it is logged only after the commit
	outcome, err := s.Settle(ctx, e, "park again", func(tx *sql.Tx, e Event) (Outcome, error) {
		args := append(settleArgs(e), d.counted(e))
		args = append(args, d.columns(e.ascii)...)
		args = append(args, e.Claim, delay.Milliseconds())
		key := recordKey{consumer: e.Consumer}
		var keyless bool  // the event has no record key
		var refilled bool // a refill has stored the event
		var rounds int    // its rounds so far, including this one
		err := tx.QueryRowContext(ctx, s.SQL(parkAgainSQL), args...).Scan(&key.topic, &key.hash, &keyless, &refilled, &rounds)
		if errors.Is(err, sql.ErrNoRows) { // the event is not parked under e.Claim any more
			return Duplicate, nil
		}
		// An event without a record key can still have a key hash: that of the placeholder key, under which a refill keeps such events
		// in order. All of them wait for that one key, so a failing event must not block it for long.
		blocksOthers := key.hash != nil
		keepsFailing := rounds >= refilledRounds && d.Class != ClassRetryAfter
		losesOrder = keyless && refilled && blocksOthers && keepsFailing
		needsNoOrder := keyless && !refilled && !e.InOrder
		mustNotBlock := policy == Skip || needsNoOrder || losesOrder
		if err == nil && blocksOthers && mustNotBlock {
			err = s.leaveKey(ctx, tx, e, key)
		}
		if err != nil {
			return 0, infrastructure("park again", err)
		}
		return Parked, nil
	})
	if losesOrder && outcome == Parked {
		s.logger.Error("A refilled event keeps failing, and loses its order", errOvertaken, e.logFields())
	}
	return outcome, err
}

// leaveKey lets the followers of a parked event continue, while the event itself stays parked.
func (s *Store) leaveKey(ctx context.Context, tx *sql.Tx, e Event, key recordKey) error {
	if _, err := tx.ExecContext(ctx, s.SQL(leaveKeySQL), e.Consumer, e.ID); err != nil {
		return err
	}
	return s.release(ctx, tx, key)
}

// insertWaiting runs park.sql, and returns Parked, Blocked or Duplicate.
func (s *Store) insertWaiting(ctx context.Context, tx *sql.Tx, args []any) (Outcome, error) {
	for {
		var state sql.NullString // null if no row was inserted
		var placed bool          // the statement has created or locked the key's row, or has needed none
		err := tx.QueryRowContext(ctx, s.SQL(parkSQL), args...).Scan(&state, &placed)
		switch {
		case err != nil:
			return 0, infrastructure("park", err)
		case state.String == StateParked:
			return Parked, nil
		case state.String == StateBlocked:
			return Blocked, nil
		case placed: // the key was no obstacle, so only an existing row of the event can have prevented the insert
			return Duplicate, nil
		}
		// Another transaction has just created or deleted the key's row. The next statement sees that.
	}
}

// alreadyThere records a duplicate, after an event could not be stored because it has a row. park.sql may still have created a row
// in inbox_key, which would block the key although no event is parked. alreadyThere therefore releases key.
func (s *Store) alreadyThere(ctx context.Context, tx *sql.Tx, e Event, key recordKey) (Outcome, error) {
	same, err := s.recordDuplicate(ctx, tx, e)
	switch {
	case err != nil:
		return 0, err
	case !same: // the error rolls the record of the mismatch back, so the next delivery has to record it
		return 0, fmt.Errorf("inbox: %w", ErrPayloadMismatch)
	}
	if err := s.release(ctx, tx, key); err != nil {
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
type Disposition = struct {
	// State is one of the State constants.
	State string
	// Class is one of the Class constants, empty for an event that was not attempted because its key is blocked.
	Class string
}
