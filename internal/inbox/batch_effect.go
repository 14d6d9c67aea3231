package inbox

// This file runs the effects of a shared transaction, one after another. A member whose effect succeeds gets the outcome Applied,
// which holds only if the transaction commits. What follows a failure depends on the mode: with savepoints, only that effect is
// undone. Without them, the transaction is spoilt, and the Batch repeats it with savepoints.
//
// Each step returns what it has found. runEffect returns the effectResult of one member, and apply adds those up to a seriesResult.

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

// effectSeries runs effects in one transaction.
type effectSeries struct {
	*effectTx
	savepoints bool // each effect has a savepoint, so a failure undoes only that effect
}

// effectResult is what one effect means for its member, and for the transaction.
type effectResult struct {
	memberResult

	lostRace       bool // a statement has lost a conflict with another transaction
	databaseSilent bool // the effect has run out of time while the database did not answer

	// An effect must not commit or roll back the transaction. These fields are signs that it has done so anyway.
	endedTx       bool // the transaction was over after the effect
	savepointGone bool
}

// seriesResult is what all effects together have done to the transaction.
type seriesResult struct {
	queues       []*queue // the rows of event.QueueInsert, if there are no savepoints
	anySucceeded bool     // later effects see any session settings that a successful one has changed
	quick        bool     // the effects took less than quickEffect on average
	culprit      *member  // the member after whose effect the transaction was over; nil if that is unknown

	lostRace, databaseSilent, savepointGone bool // true if it is for any effect
}

// add counts the effect of a member.
func (s *seriesResult) add(m *member, r effectResult) {
	if r.queuedRows != nil {
		s.queues = append(s.queues, r.queuedRows)
	}
	if r.endedTx || r.savepointGone {
		s.culprit = m
	}
	s.anySucceeded = s.anySucceeded || r.outcome == Applied
	s.lostRace = s.lostRace || r.lostRace
	s.databaseSilent = s.databaseSilent || r.databaseSilent
	s.savepointGone = s.savepointGone || r.savepointGone
}

// apply runs the effects of the members that have got an inbox row, and sets each one's memberResult. If it returns an error, the
// transaction cannot commit, and no further effect has run. The seriesResult is valid then too. startLimit is how long after the first
// effect further ones may start.
func (t *effectSeries) apply(taken []*member, startLimit time.Duration) (series seriesResult, err error) {
	if len(taken) == 0 {
		return series, nil
	}
	start := time.Now()
	if t.savepoints {
		if _, err := t.tx.ExecContext(t.ctx, savepointSQL); err != nil {
			return series, infrastructure("batch: savepoint", err)
		}
	}
	for _, m := range taken {
		if result, skipped := skipEffect(m, time.Since(start) > startLimit, series.lostRace); skipped {
			m.memberResult = result
			continue
		}
		result, err := t.runEffect(m, series.anySucceeded)
		m.memberResult = result.memberResult
		series.add(m, result)
		if err != nil {
			return series, err
		}
	}
	// After quick effects, the Batch waits a little longer for full batches.
	series.quick = time.Since(start) < time.Duration(len(taken))*quickEffect
	return series, nil
}

// skipEffect reports whether a member's effect must not start. The member then gets an error for its caller, or a reason to fall back
// to Store.Once.
func skipEffect(m *member, timeIsUp, lostRace bool) (_ memberResult, skipped bool) {
	revoked := m.event.Terms.Check() // the consumer may have been paused or stopped while earlier effects ran
	switch {
	case revoked != nil:
		return memberResult{err: revoked}, true
	case m.ctx.Err() != nil:
		return memberResult{err: infrastructure("batch", context.Cause(m.ctx))}, true
	case timeIsUp:
		return memberResult{fallbackReason: errNoTime}, true
	case lostRace: // finish soon, because the other transaction waits for our locks
		return memberResult{fallbackReason: errGaveWay}, true
	}
	return memberResult{}, false
}

// applyAsOne runs a single effect for all taken members, as a slice needs it. They succeed or fail together. Call done after the
// transaction: it ends the effect's context.
func (t *effectSeries) applyAsOne(
	taken []*member, effect func(ctx context.Context, tx *sql.Tx) error,
) (series seriesResult, done func(), err error) {
	if len(taken) == 0 {
		return series, func() {}, nil
	}
	first := taken[0] // each effect belongs to one member, so the first stands for the slice
	run := t.newRun(first.ctx, &first.event, first.budget)
	_, err = t.afterEffect(run, guard.Contained(func() error { return effect(&run.watch, t.tx) }))

	result := memberResult{mayHaveWritten: true}
	if err == nil {
		result.outcome = Applied
	}
	for _, m := range taken[1:] {
		m.memberResult = result
	}
	result.queuedRows = &run.queuedRows // they must be inserted only once
	first.memberResult = result

	// Done means that the effect has called Commit or Rollback. If it has run ROLLBACK as a statement instead, no member is named as the
	// culprit. The writes for any event may then have committed by themselves, so abandon gives up all events.
	series.add(first, effectResult{memberResult: result, endedTx: postgres.Done(t.tx)})
	return series, run.done, err
}

// runEffect runs the effect of one member. behindOthers means that an earlier effect has succeeded in this transaction. An error means
// that the transaction cannot commit. The effectResult is valid then too.
func (t *effectSeries) runEffect(m *member, behindOthers bool) (result effectResult, err error) {
	run := t.newRun(m.ctx, &m.event, m.budget)
	defer run.end()

	started, returned := m.requestRun(t.ctx, runRequest{ctx: &run.watch, tx: t.tx})
	queued, failed := t.afterEffect(run, returned)
	endedTx := t.isOverAfterEffect()

	// A savepoint cannot undo an effect that has left a goroutine behind, because that goroutine continues to write.
	undone := false
	if t.savepoints && !run.leftWriter {
		if failed == nil && queued {
			failed = t.insertRowsOf(run)
		}
		result, undone, err = t.endWithSavepoint(run, failed, endedTx, behindOthers)
	} else {
		result, err = t.endWithoutSavepoint(run, failed, endedTx)
	}
	result.mayHaveWritten, result.endedTx = started && !undone, endedTx
	return result, err
}

// isOverAfterEffect reports whether the transaction has ended while the latest effect ran. With pgx, afterEffect has noted the answer.
// With another driver, or if the transaction was cancelled, only the sql.Tx knows.
func (t *effectSeries) isOverAfterEffect() bool {
	pgxCannotTell := t.pgxConn == nil || t.ctx.Err() != nil
	return t.pgxSawNoTx || pgxCannotTell && postgres.Done(t.tx)
}

// endWithoutSavepoint finishes an effect that cannot be undone alone. So failed, the effect's error, spoils the whole transaction. The
// effect's queued rows wait for the commit.
func (t *effectSeries) endWithoutSavepoint(run *effectRun, failed error, endedTx bool) (result effectResult, err error) {
	if failed == nil {
		result.outcome = Applied
	} else {
		// Unprotected says that an earlier effect may be the cause. Usable is only assumed, because the rollback is still to come.
		result = t.judge(run, failed, failure.Unprotected, failure.Usable)
	}
	result.queuedRows = &run.queuedRows

	switch {
	case endedTx:
		return result, infrastructure("batch", errEnded)
	case failed != nil:
		return result, errSpoilt
	}
	return result, nil
}

// endWithSavepoint finishes an effect that ran after a savepoint. If failed is nil, it keeps the writes and sets the next savepoint.
// Otherwise it rolls back to the savepoint, and undone says whether that has worked.
func (t *effectSeries) endWithSavepoint(run *effectRun, failed error, endedTx, behindOthers bool) (result effectResult, undone bool, err error) {
	if failed != nil {
		return t.undoEffect(run, failed, behindOthers)
	}
	_, err = t.tx.ExecContext(t.ctx, nextSavepointSQL)
	if failure.IgnoredError(err) { // the effect has returned nil although one of its statements had failed
		return t.undoEffect(run, failure.Ignored.Explain(err), behindOthers)
	}
	// An effect that has ended the transaction still counts as successful. abandon finds out whether it has committed.
	if err == nil || endedTx || postgres.State(err) == postgres.NoActiveTransaction {
		result.outcome = Applied
	}
	if err != nil {
		result.savepointGone = isSavepointGone(err)
		return result, false, infrastructure("batch: release savepoint", err)
	}
	return result, false, nil
}

// undoEffect rolls back to the savepoint of an effect that has failed, and decides what becomes of its member.
func (t *effectSeries) undoEffect(run *effectRun, failed error, behindOthers bool) (result effectResult, undone bool, err error) {
	company := failure.First // no earlier effect has left anything in the transaction
	if behindOthers {        // the settings or locks of an earlier effect may have caused the failure
		company = failure.Behind
	}
	if _, err = t.tx.ExecContext(t.ctx, rollbackToSQL); err == nil {
		return t.judge(run, failed, company, failure.Usable), true, nil
	}

	state := failure.Ended
	if !errors.Is(err, sql.ErrTxDone) { // any other error counts as a lost connection
		state = failure.Lost
	}
	result = t.judge(run, failed, company, state)
	result.savepointGone = isSavepointGone(err)
	return result, false, infrastructure("batch: roll back to savepoint", err)
}

// isSavepointGone reports whether the error of a statement about a savepoint shows that an effect has ended the transaction.
func isSavepointGone(err error) bool {
	state := postgres.State(err)
	return state == postgres.NoActiveTransaction || state == postgres.InvalidSavepoint
}

// judge decides whether a member whose effect has failed gets the error, runs again in a batch, or runs again alone. company says
// whether other effects of the batch could have caused the failure. state is the state in which the effect has left the transaction.
func (t *effectSeries) judge(run *effectRun, err error, company failure.Company, state failure.TxState) effectResult {
	facts, err := t.observe(run, err)
	facts.Company, facts.Tx = company, state

	// An excused timeout does not count as an attempt. observe has excused an effect that started late. A database that does not
	// answer is the other excuse. That check can cost a ping, so it is made only if needed.
	silent := !facts.Excused && t.store.server.timedOutInSilence(run.lastContext(), err)
	facts.Excused = facts.Excused || silent

	result := effectResult{lostRace: failure.LostRace(err), databaseSilent: silent}
	switch verdict := failure.Judge(facts); verdict {
	case failure.Again: // without a result, the member joins the batch's second try
	case failure.AgainAlone:
		result.fallbackReason = err
	default:
		result.err = run.explain(verdict.Explain(err)) // names HandlerTimeout if the effect has outlasted it
		result.keepsErr = true
	}
	return result
}
