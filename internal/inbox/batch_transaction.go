package inbox

// This file handles several events in one transaction, to save commits. Each event is a member of the batch, and its handler's work
// is its effect. runSteps shows the steps: begin, insert the inbox rows of all members (take), run the effects one after another
// (apply), commit.
//
// The transaction has two modes. Without savepoints it is faster, but one failed effect spoils it, and everything is rolled back.
// With a savepoint before each effect, only the failed effect is undone, and its inbox row is deleted before the commit.

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/millrace-go/millrace/internal/consumer/admission"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

const (
	// batchTime is the time after which a shared transaction starts no more effects. If half of PostgreSQL's deadlock_timeout is shorter
	// than batchTime, the shorter time applies. The limit protects other transactions that wait for the batch's locks. When a transaction
	// has waited for deadlock_timeout, PostgreSQL checks for a deadlock, and aborts the waiting transaction if there is one.
	batchTime = time.Second
	// batchLockTimeout limits the wait for another transaction that handles one of the events. It is short because all members wait.
	batchLockTimeout = 100 * time.Millisecond
	checkSQL         = "select pg_current_xact_id_if_assigned()::text"
)

var (
	errEnded   = errors.New("an effect has ended the transaction")
	errNoTime  = errors.New("the shared transaction was open for too long")
	errGaveWay = errors.New("another effect of the batch lost a race for a lock")
	errSpoilt  = errors.New("an effect failed, and no savepoint could undo it")
)

// sharedTx is one transaction of a Batch, or the transaction of a slice in Store.OnceAll.
type sharedTx struct {
	effectTx
	rows    inboxRows
	effects effectSeries
	series  seriesResult // what the effects have done; commitOrAbandon keeps it
	keys    *takenKeys   // the keys whose next events become due; nil unless the members have waited in the inbox

	queuedInsertBegun bool // insertQueued has begun to insert the effects' queued rows
	insertLostRace    bool // that insert has lost a conflict with another transaction
	committing        bool // COMMIT is being sent; until then, ErrOutcomeUnknown can only come from an effect's own transaction

	// An effect must not commit or roll back the shared transaction. These fields are set if one has done so anyway.
	sessionLeftTx     bool // check has found neither the transaction's id nor its commit
	committedByEffect bool // check has found an effect's own COMMIT; the remaining steps run outside the transaction
	repaired          bool // abandon has found or suspects an effect's own COMMIT or ROLLBACK
}

func newSharedTx(store *Store, limits Limits, savepoints bool) *sharedTx {
	t := &sharedTx{store: store, limits: limits}
	t.rows = inboxRows{effectTx: &t.effectTx}
	t.effects = effectSeries{effectTx: &t.effectTx, savepoints: savepoints}
	return t
}

// run runs the transaction, and sets each member's outcome or error. A member that gets neither must be handled again, for example
// alone by Store.Once. Its fallbackReason then says why. If that is nil, the error that run returns says why.
func (t *sharedTx) run(members []*member) error {
	for _, m := range members {
		m.keepsErr, m.mayHaveWritten, m.queuedRows = false, false, nil
	}
	if t.limits.IdleTimeout == 0 { // by default, the session may be idle for as long as the longest effect may take, plus a margin
		for _, m := range members {
			t.limits.IdleTimeout = max(t.limits.IdleTimeout, m.budget+idleMargin)
		}
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	err := t.runSteps(members)
	t.end()
	if err == nil {
		return nil
	}
	t.resetResults(members, err)
	return err
}

// endedByEffect reports whether an effect has or may have ended the transaction, so that writes may be permanent.
func (t *sharedTx) endedByEffect() bool { return t.committedByEffect || t.repaired }

// lostRace reports whether any statement has lost a conflict with another transaction. txErr is the result of run.
func (t *sharedTx) lostRace(txErr error) bool {
	return t.series.lostRace || t.insertLostRace || failure.LostRace(txErr)
}

// resetResults takes back the members' results after the transaction has failed with txErr. Only the error of a member's own effect
// stays. If COMMIT may have succeeded, each member without an error gets txErr, and its event's next delivery finds out.
func (t *sharedTx) resetResults(members []*member, txErr error) {
	for _, m := range members {
		if m.resultIsFinal { // an effect has ended the transaction, and its repair has decided that this event must not run again
			continue
		}
		m.outcome = 0
		if !m.keepsErr {
			m.err = nil
		}
		mayHaveCommitted := t.committing && errors.Is(txErr, ErrOutcomeUnknown)
		if m.err == nil && mayHaveCommitted {
			m.err = txErr
		}
	}
}

// runSteps runs the steps of the transaction, from BEGIN to COMMIT.
func (t *sharedTx) runSteps(members []*member) error {
	detach := t.cancelWithMembers(members)
	defer detach()
	// Leave out the check for a pause or a stop here, because apply makes it for each member.
	terms := admission.Terms{BeginTimeout: members[0].event.Terms.BeginTimeout}
	t.rows.prepareOpening(members)
	if err := t.begin(&members[0].event, terms, t.rows.opening); err != nil {
		return err
	}
	taken, err := t.take(members)
	if err != nil {
		return infrastructure("batch: take events", err)
	}
	// No effect may start if the transaction was cancelled meanwhile: by a shutdown, or because beginning it took too long.
	if !detach() || !t.begunInTime() {
		return infrastructure("batch: take events", context.Canceled)
	}
	t.extend(t.limits.IdleTimeout) // from here on, only this time limit cancels the transaction
	series, err := t.effects.apply(taken, t.rows.startLimit)
	return t.commitOrAbandon(taken, series, err)
}

// take writes the members' inbox rows, and returns the members that got one. The members are all new, or all parked.
func (t *sharedTx) take(members []*member) (taken []*member, err error) {
	if !members[0].event.Replayed {
		return t.rows.take(members)
	}
	taken, t.keys, err = takeClaimed(&t.rows, members)
	return taken, err
}

// releaseAfterwards releases the keys of parked members, if the transaction itself could not.
func (t *sharedTx) releaseAfterwards() { t.keys.releaseAfter(&t.effectTx, t.endedByEffect()) }

// commitOrAbandon ends the transaction after its effects. It commits unless err, the result of running them, is set.
func (t *sharedTx) commitOrAbandon(taken []*member, series seriesResult, err error) error {
	t.series = series
	t.pgxConn.Release() // no effect may reach the pgx connection any more
	if err == nil {
		err = t.commit(taken)
	}
	// A failed COMMIT leaves nothing to roll back or to repair, unless an effect has committed before it.
	failedBeforeCommit := err != nil && !t.committing
	failedAfterEffectsCommit := err != nil && t.committedByEffect
	if failedBeforeCommit || failedAfterEffectsCommit {
		return t.abandon(taken, err)
	}
	return err
}

// commit finishes the transaction after the effects have run. It inserts their queued rows, and deletes the inbox rows of unhandled
// members. If the members have waited in the inbox, it makes the next event of each key due. Then it commits.
//
// Do not save a round trip by sending the next BEGIN with this COMMIT. A handler that has kept its *sql.Tx could then write into the
// next event's transaction.
func (t *sharedTx) commit(taken []*member) error {
	if err := t.check(taken); err != nil {
		return err
	}
	if err := t.insertQueued(); err != nil {
		return err
	}
	unhandled := func(m *member) bool { return m.outcome != Applied }
	if err := t.rows.remove(t.ctx, t.tx, taken, unhandled); err != nil {
		return infrastructure("batch: give events back", err)
	}
	if err := t.keys.releaseIn(&t.effectTx, t.endedByEffect()); err != nil {
		return infrastructure("batch: release followers", err)
	}
	// Check the context first. Once Commit has been called, its error does not tell whether COMMIT was sent.
	if t.ctx.Err() != nil {
		return infrastructure("batch: commit", context.Canceled)
	}
	t.committing = true
	err := postgres.Confirmed(t.ctx, t.tx.Commit())
	// After an effect's own COMMIT, the remaining statements have committed by themselves, and lib/pq finds no transaction.
	committedEarlier := t.committedByEffect && postgres.NoTransaction(err)
	if err == nil || committedEarlier {
		return nil
	}
	return t.commitFailed(err)
}

// commitFailed turns an error of COMMIT into the error of the transaction.
func (t *sharedTx) commitFailed(err error) error {
	facts := notCommitted(err)
	verdict := failure.Judge(facts)
	err = commitError(err)
	err = verdict.Explain(err) // says whether the database or a handler is at fault
	// One effect may be at fault, for example through a deferred constraint. The members must then run again to find it.
	if !t.effects.savepoints && !IsInfrastructure(err) {
		return errSpoilt
	}
	return err
}

// check finds out whether an effect has ended the transaction or ignored an SQL error, by asking for the transaction's id. With
// savepoints, check does nothing: after either mistake, the release of the effect's savepoint has already failed.
func (t *sharedTx) check(taken []*member) error {
	if t.effects.savepoints || len(taken) == 0 {
		return nil
	}
	var xid sql.NullString
	err := t.tx.QueryRowContext(t.ctx, checkSQL).Scan(&xid)
	switch {
	case err == nil && xid.String == t.rows.xid:
		return nil
	case err == nil: // the session is in another transaction, or in none
		return t.continueAfterCommit(taken)
	case failure.IgnoredError(err):
		return errSpoilt
	}
	return infrastructure("batch: check transaction", err)
}

// continueAfterCommit is called if all effects have succeeded, but the session has left the transaction. If an effect has
// committed, every effect has still run exactly once, so the batch can end as usual. Otherwise continueAfterCommit returns an
// error.
func (t *sharedTx) continueAfterCommit(taken []*member) error {
	committed, err := t.rows.committed(t.ctx, t.tx, taken)
	if err != nil || !committed {
		t.sessionLeftTx = true
		return infrastructure("batch: check transaction", errors.Join(errEnded, err))
	}
	t.committedByEffect = true
	for _, m := range taken {
		if m.mayHaveWritten {
			t.store.reportCommit(&m.event)
		}
	}
	return nil
}

// insertQueued inserts the queued rows of effects that ran without savepoints. An error cannot be traced to one effect, so it spoils
// the whole transaction. The time limit is short, so that all members have time left to run again.
func (t *sharedTx) insertQueued() error {
	ctx, cancel := context.WithTimeout(t.ctx, insertTime)
	defer cancel()
	t.queuedInsertBegun = true
	if err := insertQueued(ctx, t.tx, t.series.queues); err != nil {
		t.insertLostRace = failure.LostRace(err)
		return errSpoilt
	}
	t.extend(0) // only the time for the commit remains
	return nil
}

// abandon rolls the transaction back after the error cause. Usually that is all, and abandon returns cause. But if an effect had
// ended the transaction before, abandon gives a final result to each member that must not run again, and returns errEnded.
func (t *sharedTx) abandon(taken []*member, cause error) error {
	state := t.rollBack(failure.Usable) // stays Usable unless the rollback shows something else
	anyWrote := slices.ContainsFunc(taken, func(m *member) bool { return m.mayHaveWritten })
	if !anyWrote { // no effect has run, or savepoints have undone them all
		return cause
	}
	signs := endSigns{
		committed: t.committedByEffect, leftTx: t.sessionLeftTx || t.series.savepointGone, noTxAtRollback: state == failure.Escaped,
		hasCulprit: t.series.culprit != nil, cancelled: t.ctx.Err() != nil, queuedInsertBegun: t.queuedInsertBegun,
	}

	// Look for a commit in any case, because an effect may have committed and then begun another transaction. A database that is only
	// slow gets the full time, because after an unnoticed commit, the events that have not run would be lost.
	limit := postgres.SettleTimeout
	stopped := func(m *member) bool { return errors.Is(m.ctx.Err(), context.Canceled) }
	lostInShutdown := state == failure.Lost && slices.ContainsFunc(taken, stopped)
	if !signs.accuseAnEffect() && (t.series.databaseSilent || signs.cancelled || lostInShutdown) {
		limit = answerTimeout
	}
	ctx, cancel := context.WithTimeout(context.Background(), limit)
	defer cancel()
	committed, lookupErr := t.rows.committed(ctx, t.store.db, taken)
	signs.committed, signs.lookupFailed = signs.committed || committed, lookupErr != nil

	end := signs.ending()
	if end == rolledBack {
		return cause
	}
	repair{rows: &t.rows, taken: taken, culprit: t.series.culprit}.run(end, lookupErr)
	t.repaired = true
	return infrastructure("batch", errEnded)
}

// cancelWithMembers cancels the transaction once the contexts of all members have ended, so a shutdown never waits for a connection
// or a lock. detach stops watching the members, and returns false if the transaction was cancelled already.
func (t *sharedTx) cancelWithMembers(members []*member) (detach func() bool) {
	stop := make(chan struct{})
	alive := make(chan bool, 1)
	go func() { // detach waits for this goroutine
		for _, m := range members {
			select {
			case <-m.ctx.Done():
			case <-stop:
				alive <- true
				return
			}
		}
		t.cancel()
		alive <- false
	}()
	return sync.OnceValue(func() bool {
		close(stop)
		return <-alive
	})
}
