package inbox

// This file has the transactions in which only the inbox's own statements run, and no effect.

import (
	"context"
	"crypto/sha256"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	// ownTx sends no settings after BEGIN. Use it if the first statement sets the time limits itself, which saves a round trip.
	ownTx = postgres.Tx{Commit: Commit}
	// ShortTx has time limits, so a frozen process cannot keep its locks. It also makes the planner use indexes, because the
	// statistics of the inbox can be far behind its content.
	ShortTx = postgres.Tx{Idle: postgres.SettleTimeout, Lock: postgres.SettleTimeout, Durable: true, Planning: postgres.ByIndex, Commit: Commit}
)

// beginClaimSQL is the first statement of a claim. It applies the settings of ShortTx and returns the database's time. The second
// column exists only to run the calls of set_config.
//
// The statement also makes the transaction read-only if the server has default_transaction_read_only on, as an old primary may have
// after a switchover. The claim then fails, and the consumer leaves that server. Without this step, the claim would succeed on
// lib/pq, which begins each transaction with READ WRITE.
var beginClaimSQL = ShortTx.In("select {{schema}}.clock(), concat({{settings}}, " +
	"case when current_setting('default_transaction_read_only')::boolean then set_config('transaction_read_only', 'on', true) end)")

// inClaimTx runs work in a transaction that begins with beginClaimSQL, and commits. now is the time by the database's clock.
func (s *Store) inClaimTx(ctx context.Context, work func(tx *sql.Tx, now time.Time) error) error {
	return ownTx.Run(ctx, s.db, func(tx *sql.Tx) error {
		var now time.Time
		var unusedSettings string
		if err := tx.QueryRowContext(ctx, s.SQL(beginClaimSQL)).Scan(&now, &unusedSettings); err != nil {
			return err
		}
		return work(tx, now)
	})
}

// ending is the work of a transaction of Settle. It must store the event e, and not a copy that it has captured, because Settle
// changes e between its tries.
type ending func(tx *sql.Tx, e Event) (Outcome, error)

// Settle runs end in a short transaction of its own, to end a delivery without an effect. doing names the operation in errors.
//
// A failed event must be stored even if the database's encoding, such as LATIN1, lacks one of its characters. So Settle tries up to
// three times: with the event as it is, then with headers and error texts in ASCII, and last with a hash in place of the id.
func (s *Store) Settle(ctx context.Context, e Event, doing string, end ending) (Outcome, error) {
	if err := e.Validate(); err != nil {
		return 0, fmt.Errorf("inbox: %w", err)
	}
	refused := func(err error) bool { return errors.Is(err, ErrInfrastructure) && postgres.Unencodable(err) }
	outcome, err := s.trySettle(ctx, e, doing, end)
	if refused(err) {
		e.ascii = true
		outcome, err = s.trySettle(ctx, e, doing, end)
	}
	if refused(err) && e.idRefused(err) { // the refused character may be in the id
		e.ID = fmt.Sprintf("unencodable:%x", sha256.Sum256([]byte(e.ID)))
		outcome, err = s.trySettle(ctx, e, doing, end)
	}
	return outcome, err
}

// trySettle is one transaction of Settle. It reports a failure of BEGIN or COMMIT as an outage.
func (s *Store) trySettle(ctx context.Context, e Event, doing string, end ending) (Outcome, error) {
	var outcome Outcome
	var failed error // the error of end stays as it is, because only end knows whether it is an outage
	// A user's hook on the pool may refuse a connection to this event's context. With Bookkeeping, the event is stored anyway.
	// ownTx sets no time limits, because the first statement of end does that.
	err := ownTx.Run(postgres.Bookkeeping(ctx), s.db, func(tx *sql.Tx) error {
		outcome, failed = end(tx, e)
		return failed
	})
	switch {
	case failed != nil:
		return 0, failed
	case err != nil:
		return 0, infrastructure(doing, err)
	}
	// If ctx has ended during the commit, the server may have stopped waiting for its standby. The commit is then not certain to
	// last.
	if err := postgres.Confirmed(ctx, nil); err != nil {
		return 0, infrastructure(doing, errors.Join(ErrOutcomeUnknown, err))
	}
	return outcome, nil
}

// Commit commits unless ctx has ended. If the answer is lost, the error wraps ErrOutcomeUnknown.
func Commit(ctx context.Context, tx *sql.Tx) error {
	// Check ctx first. Once Commit has been called, its error does not tell whether COMMIT was sent.
	if err := ctx.Err(); err != nil {
		return err
	}
	err := tx.Commit()
	if err != nil && failure.OutcomeUnknown(err) {
		err = errors.Join(ErrOutcomeUnknown, err)
	}
	return err
}

// settleArgs returns $1 to $4 of every statement that begins a transaction of Settle: the idle limit, the lock limit, the consumer
// and the event's id. The statement sets both limits itself, which saves a round trip.
func settleArgs(e Event) []any {
	return []any{postgres.Milliseconds(postgres.SettleTimeout), postgres.Milliseconds(postgres.SettleTimeout), e.Consumer, e.ID}
}
