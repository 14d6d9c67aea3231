package inbox

// This file ends a transaction of Store.Once that has failed. A failure of the handler must count towards the limit of retries, but
// a database outage must not. A handler may also have committed or rolled back by itself, against the rules.
//
// So each way to fail has a function that rolls back and collects evidence: failed, endedEarly, notSent and notReleased. Each
// passes its evidence to judge, which turns that into the error that Once returns.

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// doneSQL says whether an event's transaction has committed, either with an effect or with the event recorded as skipped.
const doneSQL = `select exists (select from {{schema}}.inbox where consumer = (select $1::text) and event_id = $2::text and state = 'done')`

// sameTxSQL says whether the session is still in the inbox's transaction. The statement that takes an event turns the setting
// millrace.handling on, and the end of the transaction turns it off.
const sameTxSQL = "select current_setting('millrace.handling', true) is not distinct from 'on'"

//go:embed sql/own_row.sql
var ownRowSQL string

var errClosedEarly = errors.New("the connection was closed before COMMIT")

// evidence is all that is known about a failed transaction of one event, after its rollback.
type evidence struct {
	failure.Facts
	err error

	confirmedOpen  bool // after a failed effect, the server has confirmed that the session was still in this transaction
	databaseSilent bool // the effect has run out of time while the database did not answer
}

// failed rolls back after the effect has returned an error, and decides whose fault the failure is.
//
// A lost connection does not prove an outage, because lib/pq and pgx also drop the connection when a statement's context ends. So
// failed checks whether the database answers. Otherwise a statement that always times out would count as an outage, and be retried for
// ever.
func (t *soleTx) failed(run *effectRun, err error) error {
	const rollsBack = true
	stop := t.hurryAfter(run.lastContext(), rollsBack) // a database that does not answer must not delay the retry
	defer stop()
	f, err := t.observe(run, err)
	state, confirmedOpen := failure.Usable, false
	// Do not ask the server while a goroutine of the effect still writes: pgx can panic if its statement meets an open query.
	if !run.leftWriter {
		state, confirmedOpen = t.askState(f, err)
	}
	f.Tx = t.rollBack(state)

	// If the connection is gone, find out whether the database is at fault. A permanent error counts in either case.
	databaseSilent := false
	if f.Tx == failure.Lost && f.Error != failure.Permanent {
		databaseSilent = t.store.server.timedOutInSilence(run.lastContext(), err)
		f.Excused = f.Excused || databaseSilent       // an excused timeout does not count as an attempt
		declaredOutage := f.Error == failure.Declared // the error wraps ErrInfrastructure, so no ping is needed
		f.Answers = !declaredOutage && t.store.server.answers(run.lastContext())
	}
	return t.judge(evidence{Facts: f, err: err, confirmedOpen: confirmedOpen, databaseSilent: databaseSilent})
}

// askState returns the state of a transaction in which an effect has failed with err. It normally asks the server. confirmedOpen
// means that the server has answered Usable, so the effect cannot have committed.
//
// askState just assumes Usable in two cases. After a timeout or a stop, the server may not be answering. After an SQL error, the
// transaction is probably aborted, and could answer no question. But for a few kinds of error, the verdict depends on whether they
// came from this connection or from another. For those, askState always asks: if the question fails, this transaction is aborted.
func (t *soleTx) askState(f failure.Facts, err error) (state failure.TxState, confirmedOpen bool) {
	contextEnded := f.TimedOut || f.Stopped
	if !f.Error.DependsOnSource() && (contextEnded || postgres.State(err) != "") {
		return failure.Usable, false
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
		return failure.Aborted, false
	case !same: // the effect has run COMMIT or ROLLBACK as a statement
		return failure.Escaped, false
	}
	return failure.Usable, true
}

// endedEarly returns the result of a successful effect whose transaction was over before the inbox could commit it.
func (t *soleTx) endedEarly(run *effectRun) error {
	f, err := t.observe(run, sql.ErrTxDone)
	f.Step = failure.Finish // the effect has succeeded, and the inbox has sent no COMMIT
	f.Tx = t.rollBack(failure.Ended)
	// Of all that the rollback can find, only Escaped matters here: the effect has run the statement COMMIT or ROLLBACK.
	if f.Tx != failure.Escaped {
		f.Tx = failure.Ended
	}
	return t.judge(evidence{Facts: f, err: err})
}

// notSent handles an effect that returned nil although its connection was closed, so that COMMIT cannot be sent. Usually a statement
// has timed out, and the effect has ignored the error. This must not count as an outage, or the event would be retried for ever.
func (t *soleTx) notSent(run *effectRun) error {
	f, err := t.observe(run, errClosedEarly)
	f.Step = failure.Finish // the effect has succeeded, and no COMMIT was sent
	f.Tx = t.rollBack(failure.Lost)
	// If the database has been running all the time, no outage can have closed the connection.
	f.RanThrough = f.Tx == failure.Lost && !f.Stopped && t.store.server.ranThrough(t.ctx, t.began)
	return t.judge(evidence{Facts: f, err: err})
}

// notReleased rolls back after the statement that releases the key has failed. That statement is the first after the effect, so the
// effect may be at fault. For example, the effect may have left sql.Rows open, or ignored an error that aborted the transaction.
func (t *soleTx) notReleased(err error) error {
	f := failure.Facts{Step: failure.Finish, Error: failure.KindOf(err)}
	f.Tx = t.rollBack(failure.Usable)
	switch {
	case f.Tx != failure.Usable: // the rollback has found the cause
	case failure.IgnoredError(err):
		f.Tx = failure.Aborted
	case postgres.State(err) == "": // no SQLSTATE, so the driver has refused the statement: assume that rows are still open
		f.Tx = failure.Busy
	case f.Error == failure.Plain:
		// The server has refused the inbox's own statement. The effect's settings may be the cause, but missing privileges may be too.
		// So the failure is not counted against the event.
		f.Error = failure.Refused
		fallthrough
	default:
		err = infrastructure("release followers", err)
	}
	return t.judge(evidence{Facts: f, err: err})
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

// commitError names the step in an error of COMMIT.
func commitError(err error) error {
	f := notCommitted(err)
	switch {
	case f.Step == failure.Commit, f.Tx != failure.Usable: // the verdict of failure.Judge will explain these errors
		return err
	case IsInfrastructure(err):
		return infrastructure("commit", err)
	}
	return fmt.Errorf("inbox: commit: %w", err)
}

// judge turns the evidence about a failed transaction into the error for the caller. It first checks whether the effect has committed by
// itself. If the effect has done so and returned no error, the event is handled, and judge returns nil.
func (t *soleTx) judge(found evidence) error {
	f := found.Facts
	t.endTx()                                                  // frees the connection first, because the pool may have no other for the queries below
	endedInSQL := f.Tx == failure.Escaped                      // by the statement COMMIT or ROLLBACK
	endedByCall := f.Tx == failure.Ended && t.ctx.Err() == nil // by Commit or Rollback, and not by a cancelled context
	endedByEffect := endedInSQL || endedByCall
	switch {
	case endedByEffect: // only the event's row shows whether the effect has committed or rolled back
		if t.hasCommitted() {
			f.Tx = failure.Committed
		}
	case found.confirmedOpen: // the effect has not committed
	case f.Step == failure.Commit: // a row would prove nothing, because the inbox's own COMMIT may have succeeded
	case found.databaseSilent, f.Stopped && f.Tx == failure.Lost: // the database seems down: a query would only delay the retry or the shutdown
	default:
		t.reportUnseenCommit()
	}
	verdict := failure.Judge(f)
	switch verdict {
	case failure.SelfCommit:
		t.store.reportCommit(t.event)
		t.continueKey()
		if f.Step != failure.Effect { // the effect itself returned nil, and only a later step has failed
			return nil
		}
	case failure.SelfRollback:
		t.store.giveUp(t.event)
	}
	return verdict.Explain(found.err)
}

// hasCommitted reports whether the event's row has committed. If the query fails, hasCommitted logs an error. This is the only
// chance to warn of a partial commit, because the next delivery would look like an ordinary duplicate.
func (t *soleTx) hasCommitted() bool {
	ctx, cancel := postgres.Settling(t.ctx)
	defer cancel()
	done, err := t.isDone(ctx)
	if err != nil {
		t.store.logger.Error("A handler ended its transaction, and may have committed a part of its effect",
			fmt.Errorf("%w: %w", failure.ErrEndedByHandler, err), t.event.logFields())
	}
	return done
}

// reportUnseenCommit logs an error if the event's inbox row is committed although the attempt has failed. The effect may have committed,
// and then begun another transaction or lost the connection. Without this log line, the next attempt would look like an ordinary
// duplicate. The attempt still counts as failed, because the row could also come from another process that has just handled the event.
func (t *soleTx) reportUnseenCommit() {
	ctx, cancel := postgres.Settling(t.ctx)
	defer cancel()
	if done, err := t.isDone(ctx); err == nil && done { // an outage shows in the next attempt
		t.store.logger.Error("A handler committed before it failed, unless another process has just handled the event",
			failure.SelfCommit.Explain(nil), t.event.logFields())
		t.continueKey() // the row is done in either case
	}
}

// continueKey lets the next event of the key run, after the event's row was committed by someone other than the inbox. The worker
// gets that event if it was claimed together with this one. Otherwise a separate transaction makes it due.
func (t *soleTx) continueKey() {
	const claimIsCertain = false // only the inbox's own COMMIT proves that the claim on the next event has committed
	t.stored.handOver(&t.effectTx, t.event, claimIsCertain)
	t.stored.releaseAfter(&t.effectTx, t.event)
}

// isDone asks on another connection whether the event's row has committed as done.
func (t *soleTx) isDone(ctx context.Context) (done bool, err error) {
	err = postgres.QueryRow(ctx, t.store.db, t.store.SQL(doneSQL), t.event.Consumer, t.event.ID).Scan(&done)
	return done, err
}

// reportCommit logs an event whose inbox row a handler has committed.
func (s *Store) reportCommit(e *Event) {
	s.logger.Error("A handler committed the inbox's transaction", failure.SelfCommit.Explain(nil), e.logFields())
}

// giveUp makes the event a dead letter after its effect has run ROLLBACK. Later statements of the effect may have committed, so a
// person must decide about a retry. giveUp publishes no dead-letter record, because a requeuer could send it back automatically.
func (s *Store) giveUp(e *Event) {
	ctx, cancel := postgres.Settling(context.Background())
	defer cancel()
	cause := failure.SelfRollback.Explain(nil)
	_, err := s.Bury(ctx, *e, Death{Class: ClassPermanent, FirstError: cause.Error(), LastError: cause.Error()}, nil)
	s.logger.Error("Event is given up", errors.Join(cause, err), e.logFields())
}
