package inbox

// This file runs the effects of a shared transaction, one after another. A member whose effect succeeds gets the outcome Applied,
// which holds only if the transaction commits. What follows a failure depends on the mode: with savepoints, only that effect is
// undone. Without them, the transaction is spoilt, and the Batch repeats it with savepoints.

import (
	"context"
	"database/sql"
	"errors"
	"time"

	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/guard"
)

const (
	// quickEffect is the average time below which a transaction's effects count as quick. An effect that only queues a row takes
	// about 20 µs. A statement across a network takes longer than this limit.
	quickEffect = 100 * time.Microsecond

	savepointSQL     = "savepoint millrace_event"
	nextSavepointSQL = "release savepoint millrace_event; savepoint millrace_event" // one round trip
	rollbackToSQL    = "rollback to savepoint millrace_event"
)

// effectSeries runs effects in one transaction, and notes what they have done to it.
type effectSeries struct {
	*effectTx
	savepoints bool // each effect has a savepoint, so a failure undoes only that effect

	queues         []*queue // the rows of event.QueueInsert, if there are no savepoints
	anySucceeded   bool     // an effect has succeeded, so later effects see any session settings that it has changed
	lostRace       bool     // a statement has lost a conflict with another transaction, so no more effects start
	quick          bool     // the effects took less than quickEffect on average
	databaseSilent bool     // an effect has run out of time while the database did not answer

	// An effect must not commit or roll back the transaction. These fields are signs that an effect has done so anyway.
	culprit       *member // the member after whose effect the transaction was over; nil if that is unknown
	savepointGone bool
}

// apply runs the effects of the members that have got an inbox row. It skips a member by giving it an error for its caller, or a
// reason to fall back to Store.Once. If apply returns an error, the transaction cannot commit, and no further effect has run.
// startLimit is how long after the first effect further ones may start.
func (t *effectSeries) apply(taken []*member, startLimit time.Duration) error {
	if len(taken) == 0 {
		return nil
	}
	start := time.Now()
	if t.savepoints {
		if _, err := t.tx.ExecContext(t.ctx, savepointSQL); err != nil {
			return infrastructure("batch: savepoint", err)
		}
	}
	for _, m := range taken {
		revoked := m.event.Terms.Check() // the consumer may have been paused or stopped while earlier effects ran
		switch {
		case revoked != nil:
			m.err = revoked
			continue
		case m.ctx.Err() != nil:
			m.err = infrastructure("batch", context.Cause(m.ctx))
			continue
		case time.Since(start) > startLimit:
			m.fallbackReason = errNoTime
			continue
		case t.lostRace: // an effect has lost a conflict over a lock; finish soon, because the other transaction waits for our locks
			m.fallbackReason = errGaveWay
			continue
		}
		if err := t.runEffect(m); err != nil {
			return err
		}
	}
	// After quick effects, the Batch waits a little longer for full batches.
	t.quick = time.Since(start) < time.Duration(len(taken))*quickEffect
	return nil
}

// applyAsOne runs a single effect for all taken members, as a slice needs it. They succeed or fail together. Call done after the
// transaction: it ends the effect's context.
func (t *effectSeries) applyAsOne(taken []*member, effect func(ctx context.Context, tx *sql.Tx) error) (done func(), err error) {
	if len(taken) == 0 {
		return func() {}, nil
	}
	first := taken[0] // each effect belongs to one member, so the first stands for the slice
	run := t.newRun(first.ctx, &first.event, first.budget)
	result := guard.Contained(func() error { return effect(&run.watch, t.tx) })
	_, err = t.afterEffect(run, result)
	t.queues = []*queue{&run.queuedRows} // commit inserts these rows
	first.queuedRows = &run.queuedRows   // a repair inserts them instead if the effect has committed by itself
	for _, m := range taken {
		m.mayHaveWritten = true
		if err == nil {
			m.outcome = Applied
		}
	}
	// The effect has called Commit or Rollback. If it has run ROLLBACK as a statement instead, no member is named as the culprit.
	// The writes for any event may then have committed by themselves, so abandon gives up all events.
	if postgres.Done(t.tx) {
		t.culprit = first
	}
	return run.done, err
}

// runEffect runs the effect of one member. An error means that the transaction cannot commit.
func (t *effectSeries) runEffect(m *member) error {
	run := t.newRun(m.ctx, &m.event, m.budget)
	defer func() { run.done() }() // insertRowsOf replaces run.done
	m.keepsErr = true             // from here on, an error of the member is its own, and survives a failure of the transaction
	result := m.requestRun(t.ctx, runRequest{ctx: &run.watch, tx: t.tx})
	queued, err := t.afterEffect(run, result)
	if t.isOverAfterEffect() {
		t.culprit = m // its effect is suspected of having committed or rolled back
	}
	// A savepoint cannot undo an effect that has left a goroutine behind, because that goroutine continues to write.
	if t.savepoints && !run.leftWriter {
		return t.endWithSavepoint(m, run, queued, err)
	}
	return t.endWithoutSavepoint(m, run, err)
}

// isOverAfterEffect reports whether the transaction has ended while the latest effect ran. With pgx, afterEffect has noted the answer.
// With another driver, or if the transaction was cancelled, only the sql.Tx knows.
func (t *effectSeries) isOverAfterEffect() bool {
	pgxCannotTell := t.pgxConn == nil || t.ctx.Err() != nil
	return t.pgxSawNoTx || pgxCannotTell && postgres.Done(t.tx)
}

// endWithoutSavepoint finishes an effect that cannot be undone alone. So err, the effect's error, spoils the whole transaction. The
// effect's queued rows wait for the commit.
func (t *effectSeries) endWithoutSavepoint(m *member, run *effectRun, err error) error {
	t.queues = append(t.queues, &run.queuedRows)
	m.queuedRows = &run.queuedRows
	if err == nil {
		m.outcome = Applied
	} else {
		// Unprotected says that an earlier effect may be the cause. Usable is only assumed, because the rollback is still to come.
		t.judge(m, run, err, failure.Unprotected, failure.Usable)
	}
	switch {
	case t.culprit != nil: // this effect has ended the transaction
		return infrastructure("batch", errEnded)
	case err != nil:
		return errSpoilt
	}
	return nil
}

// endWithSavepoint finishes an effect that ran after a savepoint. If the effect has succeeded, it keeps the writes and sets the
// next savepoint. Otherwise it rolls back to the savepoint. err is the effect's error, and queued says whether it has rows to
// insert.
func (t *effectSeries) endWithSavepoint(m *member, run *effectRun, queued bool, err error) error {
	if err == nil && queued {
		err = t.insertRowsOf(run)
	}
	if err != nil {
		return t.undoEffect(m, run, err)
	}
	_, err = t.tx.ExecContext(t.ctx, nextSavepointSQL)
	if failure.IgnoredError(err) { // the effect has returned nil although one of its statements had failed
		return t.undoEffect(m, run, failure.Ignored.Explain(err))
	}
	// An effect that has ended the transaction still counts as successful. abandon finds out whether it has committed.
	endedByEffect := t.culprit != nil || postgres.State(err) == postgres.NoActiveTransaction
	if err == nil || endedByEffect {
		m.outcome, t.anySucceeded = Applied, true
	}
	return t.savepointError(m, "release savepoint", err)
}

// undoEffect rolls back to the savepoint of an effect that has failed with err, and decides what becomes of its member.
func (t *effectSeries) undoEffect(m *member, run *effectRun, err error) error {
	company := failure.First // no earlier effect has left anything in the transaction
	if t.anySucceeded {      // the settings or locks of an earlier effect may have caused the failure
		company = failure.Behind
	}
	state := failure.Usable
	_, rollbackErr := t.tx.ExecContext(t.ctx, rollbackToSQL)
	switch {
	case rollbackErr == nil:
		m.mayHaveWritten = false // its writes are undone, so a forbidden COMMIT of a later effect cannot include them
	case errors.Is(rollbackErr, sql.ErrTxDone):
		state = failure.Ended
	default:
		state = failure.Lost // any other error counts as a lost connection
	}
	t.judge(m, run, err, company, state)
	return t.savepointError(m, "roll back to savepoint", rollbackErr)
}

// savepointError wraps err, the result of releasing m's savepoint or of rolling back to it. It returns nil if err is nil. If err
// shows that the savepoint is gone, savepointError notes that m's effect has ended the transaction.
func (t *effectSeries) savepointError(m *member, doing string, err error) error {
	if err == nil {
		return nil
	}
	state := postgres.State(err)
	savepointGone := state == postgres.NoActiveTransaction || state == postgres.InvalidSavepoint
	if savepointGone {
		t.culprit, t.savepointGone = m, true
	}
	return infrastructure("batch: "+doing, err)
}

// judge decides whether a member whose effect has failed gets the error, runs again in a batch, or runs again alone. company says
// whether other effects of the batch could have caused the failure. state is the state in which the effect has left the transaction.
func (t *effectSeries) judge(m *member, run *effectRun, err error, company failure.Company, state failure.TxState) {
	facts, err := t.observe(run, err)
	facts.Company, facts.Tx = company, state
	// An excused timeout does not count as an attempt. observe has excused an effect that started late. A database that does not
	// answer is the other excuse. That check can cost a ping, so it is made only if needed.
	if !facts.Excused && t.store.server.timedOutInSilence(run.ctx, err) {
		facts.Excused = true
		t.databaseSilent = true // after the rollback, abandon then waits only briefly for that database
	}
	t.lostRace = t.lostRace || failure.LostRace(err)
	switch verdict := failure.Judge(facts); verdict {
	case failure.Again:
		m.retryInBatch()
	case failure.AgainAlone:
		m.retryAlone(err)
	default:
		err = verdict.Explain(err)
		m.err = run.explain(err) // names HandlerTimeout if the effect has outlasted it
	}
}
