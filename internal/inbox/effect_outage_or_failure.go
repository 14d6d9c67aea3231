package inbox

// This file helps to answer one question: is a failed attempt the event's fault, or an outage? Only the event's own failures count
// towards its limit of retries. If an outage counted, healthy events would become dead letters. If a real failure did not count,
// its event would be retried for ever.

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	// ErrInfrastructure marks an error that is not the event's fault. The database was unavailable or overloaded, or the transaction
	// lost a conflict. Deliver the event again, and do not count an attempt.
	ErrInfrastructure = failure.ErrInfrastructure
	// ErrOutcomeUnknown means that COMMIT was not confirmed. For a delivery, the error also wraps ErrInfrastructure, and the
	// next delivery finds out whether the commit happened.
	ErrOutcomeUnknown = failure.ErrOutcomeUnknown
)

// IsInfrastructure reports whether err is an outage and not a failure of the event. Outages are ErrInfrastructure, a lost or
// refused connection (including any *net.OpError), and PostgreSQL's errors of that kind. An error marked by event.Permanent is
// never an outage. Neither is the error of an ended context: check the context itself. A closed publisher counts as an outage.
//
// While the inbox's database is available, Store.Once counts an effect's connection error as a failed attempt. The same goes for an
// outage that another PostgreSQL connection reports. Otherwise an unreachable webhook, a wrong password or a statement that always
// times out would block the partition. To wait for another service without using up attempts, wrap its error in
// ErrInfrastructure.
func IsInfrastructure(err error) bool { return failure.IsInfrastructure(err) }

// infrastructure marks err as an outage. doing names the step that has failed.
func infrastructure(doing string, err error) error { return failure.Infrastructure(doing, err) }

// connect gets a connection and begins the transaction. A failure is usually an outage.
//
// The exception is a user's hook on the pool that refuses this event, for example because its tenant is unknown. Such a failure must
// count. The hook knows the event only through the values of ctx, so connect tries to begin another transaction without them. If
// that succeeds, either the hook has refused the event, or an outage has just ended. connect blames the event only if a second try
// has the same result.
//
// This guess is wrong if the hook refuses every event, for example while a service that it asks is down. Those events are then
// blamed too.
func (t *effectTx) connect(ctx context.Context) (err error) {
	db, options := t.store.db, t.store.isolation.options()
	for try := 1; ; try++ {
		t.tx, t.session, t.endTx, err = postgres.HoldSession(ctx, db, options)
		t.pgxConn = t.session.Held
		switch {
		case err == nil:
			return nil
		case IsInfrastructure(err) || !postgres.OthersCanBegin(ctx, db, options, err): // the latter begins without the values of ctx
			return infrastructure("begin", err)
		case try == 2:
			return failure.Lasting(fmt.Errorf("inbox: the pool refuses this event a connection: %w", err))
		}
	}
}

// The rest of this file collects the facts about a failed attempt. failure.Judge decides what they mean.

// answerTimeout is how long a ping may take before the database counts as unavailable.
const answerTimeout = time.Second

// sameTxSQL says whether the session is still in the inbox's transaction. The statement that takes an event turns the setting
// millrace.handling on, and the end of the transaction turns it off.
const sameTxSQL = "select current_setting('millrace.handling', true) is not distinct from 'on'"

//go:embed sql/own_row.sql
var ownRowSQL string

// observe returns the facts about a failed run that are known without asking the server. The run is excused if it has started late,
// so that its timeout does not count. observe also returns err, with advice added if the effect timed out while it waited for a
// connection.
func (t *effectTx) observe(run *effectRun, err error) (failure.Facts, error) {
	ended := run.ctx.Err()
	f := failure.Facts{
		Error: failure.KindOf(err), Excused: run.startedLate,
		TimedOut: errors.Is(ended, context.DeadlineExceeded), Stopped: errors.Is(ended, context.Canceled),
	}
	// Starved means that the effect timed out while it waited for a second connection, which other effects held.
	f.Starved, err = t.slot.noteStarvation(&run.watch, err, run.allowed)
	return f, err
}

// probe returns the state of a transaction in which an effect has failed with err. It normally asks the server.
//
// probe just assumes Usable in two cases. After a timeout or a stop, the server may not be answering. After an SQL error, the
// transaction is probably aborted, and could answer no question. But for a few kinds of error, the verdict depends on whether they
// came from this connection or from another. For those, probe always asks: if the question fails, this transaction is aborted.
func (t *soleTx) probe(f failure.Facts, err error) failure.TxState {
	contextEnded := f.TimedOut || f.Stopped
	if !f.Error.DependsOnSource() && (contextEnded || postgres.State(err) != "") {
		return failure.Usable
	}
	ctx, cancel := context.WithTimeout(t.ctx, postgres.SettleTimeout)
	defer cancel()
	var same bool
	err = t.tx.QueryRowContext(ctx, sameTxSQL).Scan(&same)
	if err == nil && !same {
		// The effect may only have run RESET ALL, which removes the setting too. So check who has written the event's row.
		err = t.tx.QueryRowContext(ctx, t.store.SQL(ownRowSQL), t.event.Consumer, t.event.ID).Scan(&same)
	}
	switch {
	case err != nil:
		return failure.Aborted
	case !same: // the effect has run COMMIT or ROLLBACK as a statement
		return failure.Escaped
	}
	t.confirmedOpen = true // the effect cannot have committed, so judge need not look for its row
	return failure.Usable
}

// rollBack ends the transaction, frees its connection, and returns the state that the transaction was in. The result of the
// rollback often shows that state. If it shows nothing unusual, rollBack returns before, the state that the caller has seen.
func (t *effectTx) rollBack(before failure.TxState) failure.TxState {
	err := t.tx.Rollback()
	t.endTx()
	switch {
	case errors.Is(err, sql.ErrTxDone):
		return failure.Ended // the effect has called Commit or Rollback, or the transaction was cancelled
	case t.pgxSawNoTx, postgres.NoTransaction(err), before == failure.Escaped:
		return failure.Escaped // the effect has run COMMIT or ROLLBACK as a statement
	case postgres.Busy(err):
		return failure.Busy // the effect has left rows open
	case err != nil:
		return failure.Lost // the connection is gone
	}
	return before
}

// notCommitted returns the facts that an error of COMMIT reveals. Their Step is Commit if the COMMIT may have succeeded, and Finish if
// it has certainly failed.
func notCommitted(err error) failure.Facts {
	f := failure.Facts{Step: failure.Finish, Error: failure.KindOf(err)}
	switch {
	case errors.Is(err, sql.ErrTxDone):
		f.Tx = failure.Ended
	case postgres.NoTransaction(err):
		f.Tx = failure.Escaped
	case failure.IgnoredError(err):
		f.Tx = failure.Aborted
	case postgres.Busy(err): // no COMMIT was sent
		f.Tx = failure.Busy
	case failure.OutcomeUnknown(err):
		f.Step = failure.Commit
	}
	return f
}

// timedOutInSilence reports whether an effect ran out of time because the database did not answer. ctx is the effect's context.
//
// An error with an SQLSTATE is an answer. Otherwise a ping decides. If the pool has no connection left for a ping, the only
// evidence is a closed socket: Millrace closes it when the server ignores the request to cancel a statement.
func (s *Store) timedOutInSilence(ctx context.Context, err error) bool {
	if !errors.Is(ctx.Err(), context.DeadlineExceeded) || postgres.State(err) != "" {
		return false
	}
	if postgres.Exhausted(s.db) {
		return errors.Is(err, net.ErrClosed)
	}
	return postgres.Silent(context.WithoutCancel(ctx), s.db, 2*answerTimeout)
}

const anchorSQL = "select {{schema}}.anchor()"

// incarnation identifies one run of the database server, from a start to the next restart or failover.
type incarnation struct {
	anchor string    // the result of anchorSQL, which each restart or failover changes
	seen   time.Time // when the Store first read this anchor
}

// ranThrough reports whether the database answers, and has neither restarted nor been replaced since the given time. That is proven
// if it still has an anchor that the Store saw before that time.
//
// Only ranThrough reads the anchor, so that a healthy event costs no extra statement. The first call therefore has nothing to
// compare with, and returns false. If the event fails in the same way at its next delivery, that call can tell.
func (s *Store) ranThrough(ctx context.Context, since time.Time) bool {
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	var anchor string
	if err := postgres.QueryRow(ctx, s.db, s.SQL(anchorSQL)).Scan(&anchor); err != nil {
		return false
	}
	known := s.incarnation.Load()
	if known == nil || known.anchor != anchor {
		s.incarnation.CompareAndSwap(known, &incarnation{anchor, time.Now()})
		return false
	}
	return known.seen.Before(since)
}

// answers reports whether the database answers a ping in time.
func (s *Store) answers(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	return postgres.Ping(ctx, s.db) == nil
}
