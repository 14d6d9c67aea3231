package inbox

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/header"
)

var (
	//go:embed sql/dead_letter.sql
	deadLetterSQL string
	//go:embed sql/dead_letter_again.sql
	deadLetterAgainSQL string
)

// Bury stores the whole event as a dead letter, until it is replayed. If a Subscriber emitted the event, the next event of its
// key becomes due.
//
// Bury calls record in the same transaction, so you can publish a dead-letter record. The argument deaths is 1 the first time the
// event is given up. A nil record publishes nothing. If another delivery has dealt with the event, Bury returns Duplicate and does not
// call record.
//
// ctx governs the whole transaction. During a shutdown, pass a context that is not cancelled but has a timeout.
//
// Database errors wrap ErrInfrastructure, and also ErrOutcomeUnknown if COMMIT was not confirmed. Bury adds neither to an
// error of record.
func (s *Store) Bury(ctx context.Context, e Event, d Death, record func(ctx context.Context, tx *sql.Tx, deaths int) error) (Outcome, error) {
	outcome, err := s.Settle(ctx, e, "give up", func(tx *sql.Tx, e Event) (Outcome, error) {
		deaths, key, err := s.writeDeadLetter(ctx, tx, e, d)
		nothingToStore := errors.Is(err, sql.ErrNoRows)
		switch {
		case nothingToStore && e.Replayed: // a Subscriber emitted the event, but it has been finished or claimed again meanwhile
			return Duplicate, nil
		case nothingToStore: // the event has a row from another delivery
			_, err = s.recordDuplicate(ctx, tx, e)
			return Duplicate, err
		case err != nil:
			return 0, infrastructure("give up", err)
		}
		if record != nil {
			if err := record(event.ContextWithTx(ctx, tx), tx, deaths); err != nil {
				return 0, fmt.Errorf("inbox: give up: %w", err)
			}
		}
		if err := s.releaseFollower(ctx, tx, key); err != nil {
			return 0, infrastructure("release followers", err)
		}
		return Applied, nil
	})
	if errors.Is(err, ErrPassedOn) { // the event has failed for another reason, and its id has the row of another topic
		e.ID = header.PassedOnID(e.ID, e.Delivery.Topic)
		return s.Bury(ctx, e, d, record)
	}
	return outcome, err
}

// writeDeadLetter writes the row, and returns how often the event has been given up. It returns sql.ErrNoRows if another delivery
// has dealt with the event. key is the key that the event has blocked until now, and is set only for a parked event.
func (s *Store) writeDeadLetter(ctx context.Context, tx *sql.Tx, e Event, d Death) (deaths int, key recordKey, err error) {
	args := append(settleArgs(e), e.attempts()) // time limits, consumer, id and attempts
	args = append(args, d.columns(e.ascii)...)  // the failure; in ASCII if the database's encoding has refused a character
	if e.Replayed {                             // a Subscriber emitted the event, so it has a parked row, which becomes dead
		key.consumer = e.Consumer
		err = tx.QueryRowContext(ctx, s.SQL(deadLetterAgainSQL), append(args, e.Claim)...).Scan(&deaths, &key.topic, &key.hash)
		return deaths, key, err
	}
	columns, err := e.columns()
	if err != nil {
		return 0, recordKey{}, err
	}
	err = tx.QueryRowContext(ctx, s.SQL(deadLetterSQL), append(args, columns...)...).Scan(&deaths)
	hasRow := errors.Is(err, sql.ErrNoRows) // the statement returns nothing if it has inserted nothing
	if hasRow && e.Returned.Own {
		// This consumer's own dead letter was put back on its topic, and has failed again. With a null claim, the statement counts
		// another failure in the dead row. A dead letter blocks no key, so there is none to release.
		var unused recordKey
		err = tx.QueryRowContext(ctx, s.SQL(deadLetterAgainSQL), append(args, nil)...).Scan(&deaths, &unused.topic, &unused.hash)
	}
	return deaths, recordKey{}, err
}
