package inbox

// This file has the transaction of Store.Once. take writes the event's inbox row, and apply runs the handler's work, the effect,
// and commits. If the event was parked for a retry, later events of its key may wait behind it. The commit then also "releases the
// key", which makes the next of these events due.
//
// once_failure.go handles each failure of these steps.

import (
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"errors"
	"slices"
	"time"

	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/mark.sql
var markSQL string

// soleTx is a transaction that handles a single event. sharedTx is its counterpart for a batch.
type soleTx struct {
	effectTx
	event  *Event
	stored storedRow // used only if the event has a row already: it was parked, or is a dead letter that was put back on its topic

	began time.Time // when the attempt began, before the wait for a connection
}

// prepareOpening returns the statement that takes the event, so that a pgx pool can send it together with BEGIN in one round trip.
//
// It returns nil with NoPrepare. It also returns nil for a new event that probably has no route, because soleTx.insert uses
// another statement for that event.
func (t *soleTx) prepareOpening(budget time.Duration) *postgres.Opening {
	insertsSkip := t.event.PresumedSkip != nil && !t.event.Replayed
	if t.store.noPrepare || insertsSkip {
		return nil
	}
	o := &postgres.Opening{Context: t.ctx, Setup: []string{t.store.isolation.begin()}}
	if !t.event.Replayed {
		o.Statement, o.Args = t.store.SQL(markSQL), t.insertArgs(budget)
		return o
	}
	// Set the timeouts beforehand: take.sql could wait for a lock before it has set them itself.
	o.Setup = append(o.Setup,
		"set local "+postgres.IdleSetting+" = '"+postgres.Milliseconds(t.limits.IdleTimeout)+"'",
		"set local lock_timeout = '"+postgres.Milliseconds(t.limits.LockTimeout)+"'")
	t.stored.prepare(&t.effectTx, t.event, o, budget, nil) // nil: only a dead letter needs the hash of its payload
	return o
}

// take writes the event's inbox row, and returns false if the effect must not run. For a new event, it inserts the row. For a
// parked event, or a dead letter that was put back on its topic, it changes the existing row to done.
func (t *soleTx) take(opening *postgres.Opening, budget time.Duration) (taken bool, err error) {
	e := t.event
	if e.Replayed {
		return t.stored.take(&t.effectTx, e, opening, budget, nil) // nil: only a dead letter needs the hash of its payload
	}
	taken, err = t.insert(opening, budget)
	if taken || err != nil || !e.Returned.Own {
		return taken, err
	}
	// The message is this consumer's own dead letter, put back on its topic. So the row that prevented the insert may still be dead.
	hash := sha256.Sum256(e.Payload)
	return t.stored.take(&t.effectTx, e, nil, budget, hash[:]) // nil: the opening was the INSERT
}

// insertArgs returns the parameters of mark.sql, the statement that inserts the row of a new event.
func (t *soleTx) insertArgs(budget time.Duration) []any {
	e := t.event
	hash := sha256.Sum256(e.Payload)
	identity := []any{e.Consumer, e.ID, e.attempts()}
	hashes := []any{hash[:], e.WaitHash()} // of the payload, and of the key that must not be blocked
	limits := []any{postgres.Milliseconds(t.limits.IdleTimeout), postgres.Milliseconds(t.limits.LockTimeout), t.limits.effectLockMS(budget)}
	return slices.Concat(identity, e.Coordinates(), hashes, limits)
}

// insert inserts the event's inbox row, or reads the result if the INSERT was already sent with BEGIN. It returns false if the event
// has a row already or its key is blocked.
func (t *soleTx) insert(o *postgres.Opening, budget time.Duration) (inserted bool, err error) {
	var n int64
	s := t.store
	switch {
	case t.event.PresumedSkip != nil: // only the statement for batches can insert a row as a skip
		insert := newInsertion([]*Event{t.event}, t.limits, t.limits.effectLockMS(budget))
		err := insert.run(t.ctx, t.tx, s)
		return insert.inserted.count == 1, err
	case o == nil: // Config.NoPrepare
		n, err = postgres.Affected(t.tx.ExecContext(t.ctx, s.SQL(markSQL), t.insertArgs(budget)...))
	case o.Sent: // the pool has sent the INSERT with BEGIN, and has left its result in o
		n, err = o.Rows, o.Failure
	default: // this pool cannot send a statement together with BEGIN
		// insertRow is mark.sql as a statement that the database session keeps prepared.
		n, err = postgres.Affected(s.insertRow.begin(t.ctx, t.tx, s.isolation, o.Args...))
	}
	return n == 1, err
}

// apply runs the effect and commits.
func (t *soleTx) apply(ctx context.Context, budget time.Duration, effect func(ctx context.Context, tx *sql.Tx) error) error {
	originalBudget := max(budget, t.event.budget) // the event may have waited in a Batch before
	run := t.newRun(ctx, t.event, originalBudget)
	defer run.end()
	left, err := t.call(ctx, run, effect)
	if err == nil && left.queuedRows && !left.closedConnection {
		err = t.insertRowsOf(run)
	}
	rollsBack := err != nil
	stop := t.hurryAfter(ctx, rollsBack)
	defer stop()
	if err != nil {
		err = t.failed(run, err) // rolls back, and decides whether the attempt counts
	} else {
		err = t.commit(run, left)
	}
	return run.explain(err) // names HandlerTimeout if the effect has outlasted it
}

// leftByEffect is what the commit must know about an effect that has returned.
type leftByEffect struct {
	queuedRows       bool // it has queued rows with event.QueueInsert
	closedConnection bool // it has succeeded, but the driver had closed the connection by then
}

// call runs the effect. If the effect panics, call rolls back and checks whether the effect had ended the transaction. The panic then
// continues.
func (t *soleTx) call(ctx context.Context, run *effectRun, effect func(ctx context.Context, tx *sql.Tx) error) (leftByEffect, error) {
	returned := false
	defer func() {
		if !returned { // the effect has panicked or called runtime.Goexit
			_, unwound := t.endEffect(run, failure.ErrUnwound)
			const rollsBack = true
			stop := t.hurryAfter(ctx, rollsBack)
			defer stop()
			_ = t.failed(run, unwound) // the panic takes the place of this error
		}
	}()
	result := effect(&run.watch, t.tx)
	returned = true
	return t.endEffect(run, result)
}

// endEffect ends the effect's access to the transaction. result is what the effect has returned.
func (t *soleTx) endEffect(run *effectRun, result error) (left leftByEffect, err error) {
	left.queuedRows, err = t.afterEffect(run, result)
	left.closedConnection = err == nil && t.session.Closed()
	t.pgxConn.Release() // the effect may not reach the pgx connection any more
	return left, err
}

// hurryAfter cancels the transaction shortly after ctx ends, so that a database that does not answer cannot delay a shutdown or a
// retry.
//
// rollsBack says that the transaction is going to roll back. Otherwise it is going to commit, and only a cancelled ctx hurries it.
// An expired deadline does not, because an effect that has succeeded just in time must still commit.
func (t *soleTx) hurryAfter(ctx context.Context, rollsBack bool) (stop func() bool) {
	cancel := t.cancel
	return context.AfterFunc(ctx, func() {
		if rollsBack || errors.Is(ctx.Err(), context.Canceled) {
			time.AfterFunc(postgres.LastWords, cancel)
		}
	})
}

// commit releases the key if the event was parked, and commits.
func (t *soleTx) commit(run *effectRun, left leftByEffect) error {
	// The transaction may be over already, because the effect has ended it or its context has ended. Check that first: once
	// Commit has been called, its error does not tell whether COMMIT was sent.
	if t.pgxSawNoTx || t.ctx.Err() != nil {
		return t.endedEarly(run)
	}
	if left.closedConnection {
		return t.notSent(run)
	}
	if err := t.stored.releaseIn(&t.effectTx); err != nil {
		return t.notReleased(err)
	}
	// Confirmed refuses a success if t.ctx has ended during COMMIT, because a synchronous standby may then lack the transaction.
	if err := postgres.Confirmed(t.ctx, t.tx.Commit()); err != nil {
		if failure.OutcomeUnknown(err) {
			t.stored.handOver(&t.effectTx, t.event, false) // the commit may have succeeded, and with it the claim on the key's next event
		}
		return t.judge(evidence{Facts: notCommitted(err), err: commitError(err)})
	}
	t.stored.handOver(&t.effectTx, t.event, true) // if take has claimed the key's next event, the same worker gets it
	if t.stored.releasesLater() {
		t.stored.releaseAfter(&t.effectTx, t.event)
	}
	return nil
}
