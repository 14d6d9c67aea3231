package inbox

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/event"
)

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
// Database errors wrap ErrInfrastructure, and also ErrOutcomeUnknown if COMMIT was not confirmed. Bury adds neither to an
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
		if err := s.releaseFollower(ctx, tx, released); err != nil {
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
