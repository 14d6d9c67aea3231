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
)

// apply runs the effects. An error means that the transaction is over; members that have not begun by then were not handled.
func (t *sharedTx) apply(taken []*member) error {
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
		revoked := m.terms.Check() // the consumer may have been paused or stopped while earlier effects ran
		switch {
		case revoked != nil:
			m.err = revoked
			continue
		case m.ctx.Err() != nil:
			m.err = infrastructure("batch", context.Cause(m.ctx))
			continue
		case time.Since(start) > t.startLimit:
			m.reason = errNoTime
			continue
		case t.lostRace: // an effect has lost a conflict over a lock; finish soon, because the other transaction waits for our locks
			m.reason = errGaveWay
			continue
		}
		if err := t.runEffect(m); err != nil {
			return err
		}
	}
	t.quick = time.Since(start) < time.Duration(len(taken))*quickEffect // see Batch.notePace
	return nil
}

// runEffect runs the effect of one member. An error means that the transaction is over.
func (t *sharedTx) runEffect(m *member) error {
	run := t.newRun(m.ctx, &m.event, m.budget)
	defer func() { run.done() }() // insertRowsOf replaces run.done
	m.begun = true
	result := m.requestRun(t.ctx, runRequest{ctx: &run.watch, tx: t.tx})
	queued, err := t.afterEffect(run, result)
	// If the transaction is over now, this effect is suspected of having committed or rolled back. pgx reports that in t.idle. With
	// another driver, or if the transaction was cancelled, postgres.Done must ask the sql.Tx.
	idleIsUnreliable := t.pgxConn == nil || t.ctx.Err() != nil
	if t.idle || idleIsUnreliable && postgres.Done(t.tx) {
		t.culprit = m
	}
	if t.savepoints && !run.deserted {
		return t.endWithSavepoint(m, run, queued, err)
	}
	// Nothing can undo this effect alone, so its failure spoils the transaction. Its queued rows wait for the commit.
	t.queues = append(t.queues, &run.queuedRows)
	m.queuedRows = &run.queuedRows
	if err == nil {
		m.outcome = Applied
	} else {
		t.judge(m, run, err, failure.Unprotected, failure.Usable)
	}
	switch {
	case t.culprit != nil:
		return infrastructure("batch", errEnded)
	case err != nil:
		return errSpoilt
	}
	return nil
}

// endWithSavepoint finishes an effect that ran after a savepoint. If the effect has succeeded, it keeps the writes and sets the
// next savepoint. Otherwise it rolls back to the savepoint. err is the effect's error, and queued says whether it has rows to
// insert.
func (t *sharedTx) endWithSavepoint(m *member, run *effectRun, queued bool, err error) error {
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
		m.outcome, t.applied = Applied, true
	}
	return t.savepointError(m, "release savepoint", err)
}

// undoEffect rolls back to the savepoint of an effect that has failed with err, and decides what becomes of its member.
func (t *sharedTx) undoEffect(m *member, run *effectRun, err error) error {
	company := failure.First
	if t.applied { // the settings or locks of an earlier effect may have caused the failure
		company = failure.Behind
	}
	state := failure.Usable
	_, rollbackErr := t.tx.ExecContext(t.ctx, rollbackToSQL)
	switch {
	case rollbackErr == nil:
		m.wrote = false
	case errors.Is(rollbackErr, sql.ErrTxDone):
		state = failure.Ended
	default:
		state = failure.Lost
	}
	t.judge(m, run, err, company, state)
	return t.savepointError(m, "roll back to savepoint", rollbackErr)
}

// savepointError wraps err, the result of releasing m's savepoint or of rolling back to it. It returns nil if err is nil. If err
// shows that the savepoint is gone, savepointError notes that m's effect has ended the transaction.
func (t *sharedTx) savepointError(m *member, doing string, err error) error {
	if err == nil {
		return nil
	}
	state := postgres.State(err)
	savepointGone := state == postgres.NoActiveTransaction || state == postgres.InvalidSavepoint
	if savepointGone {
		t.culprit, t.escaped = m, true
	}
	return infrastructure("batch: "+doing, err)
}

// judge decides whether a member whose effect has failed gets the error, runs again in a batch, or runs again alone. company says
// whether other effects of the batch could have caused the failure.
func (t *sharedTx) judge(m *member, run *effectRun, err error, company failure.Company, state failure.TxState) {
	f, err := t.observe(run, err)
	f.Company, f.Tx = company, state
	if !f.Excused && t.store.timedOutInSilence(run.ctx, err) {
		f.Excused, t.silent = true, true
	}
	t.lostRace = t.lostRace || failure.LostRace(err)
	switch verdict := failure.Judge(f); verdict {
	case failure.Again: // with neither error nor reason, the member joins the batch's second try
		m.begun = false
	case failure.AgainAlone: // with a reason, the member falls back to Store.Once
		m.begun, m.reason = false, err
	default:
		m.err = run.explain(verdict.Explain(err))
	}
}
