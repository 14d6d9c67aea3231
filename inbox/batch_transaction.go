package inbox

// This file handles several events in one transaction, to save commits. Each event is a member of the batch, and its handler's work is
// its effect. share shows the steps: begin, insert the inbox rows of all members (take), run the effects one after another (apply),
// commit.
//
// The transaction has two modes. Without savepoints it is faster, but one failed effect spoils it, and everything is rolled back. With
// a savepoint before each effect, only the failed effect is undone, and its inbox row is deleted before the commit.

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"sync"
	"time"

	"github.com/lib/pq"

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
	// quickEffect is the average time below which a transaction's effects count as quick. An effect that only queues a row takes
	// about 20 µs. A statement across a network takes longer than this limit.
	quickEffect = 100 * time.Microsecond

	savepointSQL     = "savepoint millrace_event"
	checkSQL         = "select pg_current_xact_id_if_assigned()::text"
	nextSavepointSQL = "release savepoint millrace_event; savepoint millrace_event" // one round trip
	rollbackToSQL    = "rollback to savepoint millrace_event"
)

var (
	//go:embed sql/unmark_batch.sql
	unmarkBatchSQL string

	errEnded   = errors.New("an effect has ended the transaction")
	errNoTime  = errors.New("the shared transaction was open for too long")
	errGaveWay = errors.New("another effect of the batch lost a race for a lock")
	errSpoilt  = errors.New("an effect failed, and no savepoint could undo it")
)

// sharedTx is one transaction of a Batch.
type sharedTx struct {
	effectTx
	savepoints bool          // each effect has a savepoint, so a failure undoes only that effect
	xid        string        // the transaction's id when it inserted the inbox rows
	startFor   time.Duration // no effect starts after this time: see batchTime
	queues     []*queue      // the rows of event.QueueInsert, if there are no savepoints
	keys       *takenKeys    // the keys whose next events become due; nil unless the members have waited in the inbox

	applied    bool // an effect has succeeded, so later effects see any session settings that it has changed
	inserting  bool // insertQueued has begun to insert the rows in queues
	committing bool // COMMIT is being sent; until then, ErrOutcomeUnknown can only come from an effect's own transaction
	lostRace   bool // a statement has lost a conflict with another transaction, so no more effects start
	quick      bool // the effects took less than quickEffect on average

	// An effect must not commit or roll back the shared transaction. These fields record that an effect has done so anyway.
	culprit *member // the effect that has ended the transaction, if that is known
	escaped bool    // a statement has shown that the database session is no longer in this transaction
	unsafe  bool    // an effect's own COMMIT or ROLLBACK may have made some writes permanent
}

// handle runs the transaction, and sets each member's outcome or error. A member that gets neither must be handled again, for example
// alone by Store.Once. member.reason then says why. If member.reason is nil, the error that handle returns says why.
func (t *sharedTx) handle(members []*member) error {
	for _, m := range members {
		m.begun, m.wrote, m.later = false, false, nil
	}
	if t.limits.IdleTimeout == 0 {
		for _, m := range members {
			t.limits.IdleTimeout = max(t.limits.IdleTimeout, m.due+idleMargin)
		}
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	err := t.share(members)
	t.end()
	if err == nil {
		return nil
	}
	t.lostRace = t.lostRace || failure.LostRace(err)
	for _, m := range members { // the transaction has failed, so reset all results except the errors of the effects that ran
		if m.salvaged { // an effect has ended the transaction, and abandon has already set this member's result
			continue
		}
		m.outcome = 0
		if !m.begun {
			m.err = nil
		}
		if m.err == nil && t.committing && errors.Is(err, ErrOutcomeUnknown) {
			m.err = err
		}
	}
	return err
}

// share runs the steps of the transaction, from BEGIN to COMMIT.
func (t *sharedTx) share(members []*member) error {
	detach := t.endWithout(members)
	defer detach()
	terms := admission.Terms{BeginTimeout: members[0].terms.BeginTimeout} // apply checks each member
	if err := t.begin(&members[0].event, terms); err != nil {
		return err
	}
	taken, err := t.take(members)
	if err != nil {
		return infrastructure("batch: take events", err)
	}
	if !detach() || !t.begunInTime() {
		return infrastructure("batch: take events", context.Canceled)
	}
	t.extend(t.limits.IdleTimeout)
	err = t.apply(taken)
	t.held.Release()
	if err == nil {
		err = t.commit(taken)
	}
	if err != nil && (!t.committing || t.unsafe) {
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
	if err := t.undo(t.ctx, t.tx, taken, unhandled); err != nil {
		return infrastructure("batch: give events back", err)
	}
	if err := t.releaseTaken(); err != nil {
		return infrastructure("batch: release followers", err)
	}
	if t.ctx.Err() != nil { // here it is certain that no COMMIT was sent; after Commit it is not
		return infrastructure("batch: commit", context.Canceled)
	}
	t.committing = true
	err := postgres.Confirmed(t.ctx, t.tx.Commit())
	if err == nil || t.unsafe && postgres.NoTransaction(err) {
		return nil
	}
	err = failure.Judge(notCommitted(err)).Explain(commitError(err))
	if !t.savepoints && !IsInfrastructure(err) {
		return errSpoilt
	}
	return err
}

// check finds out whether an effect has ended the transaction or ignored an SQL error, by asking for the transaction's id. With
// savepoints, check does nothing: after either mistake, the release of the effect's savepoint has already failed.
func (t *sharedTx) check(taken []*member) error {
	if t.savepoints || len(taken) == 0 {
		return nil
	}
	var xid sql.NullString
	err := t.tx.QueryRowContext(t.ctx, checkSQL).Scan(&xid)
	switch {
	case err == nil && xid.String == t.xid:
		return nil
	case err == nil:
		return t.continueAfterCommit(taken)
	case failure.IgnoredError(err):
		return errSpoilt
	}
	return infrastructure("batch: check transaction", err)
}

// insertQueued inserts the queued rows of effects that ran without savepoints. An error cannot be traced to one effect, so it spoils
// the whole transaction. The time limit is short, so that all members have time left to run again.
func (t *sharedTx) insertQueued() error {
	ctx, cancel := context.WithTimeout(t.ctx, insertTime)
	defer cancel()
	t.inserting = true
	if err := insertQueued(ctx, t.tx, t.queues); err != nil {
		t.lostRace = failure.LostRace(err)
		return errSpoilt
	}
	t.extend(0)
	return nil
}

// endWithout watches the members, and cancels the transaction once the contexts of all members have ended, so a shutdown never waits for
// a connection or a lock. detach stops watching, and returns false if the transaction was cancelled already.
func (t *sharedTx) endWithout(members []*member) (detach func() bool) {
	stop, left := make(chan struct{}), make(chan bool, 1)
	go func() { // detach waits for it
		for _, m := range members {
			select {
			case <-m.ctx.Done():
			case <-stop:
				left <- true
				return
			}
		}
		t.cancel()
		left <- false
	}()
	return sync.OnceValue(func() bool {
		close(stop)
		return <-left
	})
}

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
		switch revoked := m.terms.Check(); {
		case revoked != nil:
			m.err = revoked
			continue
		case m.ctx.Err() != nil:
			m.err = infrastructure("batch", context.Cause(m.ctx))
			continue
		case time.Since(start) > t.startFor:
			m.reason = errNoTime
			continue
		case t.lostRace: // an effect has lost a conflict over a lock; finish soon, because the other transaction waits for our locks
			m.reason = errGaveWay
			continue
		}
		if err := t.effect(m); err != nil {
			return err
		}
	}
	t.quick = time.Since(start) < time.Duration(len(taken))*quickEffect
	return nil
}

// effect runs the effect of one member. An error means that the transaction is over.
func (t *sharedTx) effect(m *member) error {
	run := t.newRun(m.ctx, &m.event, m.due)
	defer func() { run.done() }()
	m.begun = true
	queued, err := t.returned(run, m.requestRun(t.ctx, runRequest{ctx: &run.watch, tx: t.tx}))
	// If the transaction is over, this effect is suspected of having committed or rolled back.
	if t.idle || (t.held == nil || t.ctx.Err() != nil) && postgres.Done(t.tx) {
		t.culprit = m
	}
	if t.savepoints && !run.deserted {
		return t.protected(m, run, queued, err)
	}
	t.queues, m.later = append(t.queues, &run.later), &run.later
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

// protected finishes an effect that ran after a savepoint. If the effect has succeeded, protected keeps its writes and sets the next
// savepoint. Otherwise it rolls back to the savepoint. err is the effect's error, and queued says whether it has rows to insert.
func (t *sharedTx) protected(m *member, run *effectRun, queued bool, err error) error {
	if err == nil && queued {
		err = t.insertRowsOf(run)
	}
	if err == nil {
		if _, err = t.tx.ExecContext(t.ctx, nextSavepointSQL); !failure.IgnoredError(err) {
			if err == nil || t.culprit != nil || postgres.State(err) == postgres.NoActiveTransaction {
				m.outcome, t.applied = Applied, true
			}
			return t.lostSavepoint(m, "release savepoint", err)
		}
		err = failure.Ignored.Explain(err)
	}
	company, state := failure.First, failure.Usable
	if t.applied {
		company = failure.Behind
	}
	_, lost := t.tx.ExecContext(t.ctx, rollbackToSQL)
	switch {
	case lost == nil:
		m.wrote = false
	case errors.Is(lost, sql.ErrTxDone):
		state = failure.Ended
	default:
		state = failure.Lost
	}
	t.judge(m, run, err, company, state)
	return t.lostSavepoint(m, "roll back to savepoint", lost)
}

// lostSavepoint wraps err, the result of releasing m's savepoint or of rolling back to it. It returns nil if err is nil. If err shows
// that the savepoint is gone, lostSavepoint notes that m's effect has ended the transaction.
func (t *sharedTx) lostSavepoint(m *member, doing string, err error) error {
	if err == nil {
		return nil
	}
	if state := postgres.State(err); state == postgres.NoActiveTransaction || state == postgres.InvalidSavepoint {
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
	case failure.Again:
		m.begun = false
	case failure.AgainAlone:
		m.begun, m.reason = false, err
	default:
		m.err = run.explain(verdict.Explain(err))
	}
}

// undo deletes the inbox rows that this transaction has inserted for the chosen members, so that their events do not count as handled.
func (t *sharedTx) undo(ctx context.Context, on postgres.Executor, taken []*member, chosen func(*member) bool) error {
	var ids []string
	for _, m := range taken {
		if chosen(m) {
			ids = append(ids, m.event.ID)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	_, err := postgres.Exec(ctx, on, t.store.query(unmarkBatchSQL), taken[0].event.Consumer, pq.Array(ids), t.xid)
	return err
}
