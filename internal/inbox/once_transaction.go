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
	"errors"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/logkeys"
)

// soleTx is a transaction that handles a single event. sharedTx is its counterpart for a batch.
type soleTx struct {
	effectTx
	event *Event

	began            time.Time // when the attempt began, before the wait for a connection
	confirmedOpen    bool      // set by probe: after a failed effect, the server confirmed that the session is still in this transaction
	connectionClosed bool      // set by call: the effect has succeeded, but the driver had closed the connection by then

	// These fields are set only if the event was parked. row is also set for a dead letter that was put back on its topic.
	worker *replayMark // passes the key's next event to the worker that has delivered this one
	row    *takenRow   // the result of take.sql, which may also have claimed the key's next event
	key    recordKey   // the key to release; empty if take.sql has released it
	role   string      // the session's role before the effect ran; the key is released under this role

	fixedSnapshot bool // the isolation level is above read committed, so the transaction does not see later commits
}

// take writes the event's inbox row, and returns false if the effect must not run. For a new event, it inserts the row. For a
// parked event, or a dead letter that was put back on its topic, it changes the existing row to done.
func (t *soleTx) take(budget time.Duration) (taken bool, err error) {
	e := t.event
	if e.Replayed {
		return t.takeStored(budget, nil) // nil: only a dead letter needs the hash of its payload
	}
	taken, err = t.insert(budget)
	if taken || err != nil || !e.Returned.Own {
		return taken, err
	}
	// The message is this consumer's own dead letter, put back on its topic. So the row that prevented the insert may still be dead.
	hash := sha256.Sum256(e.Payload)
	return t.takeStored(budget, hash[:])
}

// apply runs the effect and commits.
func (t *soleTx) apply(ctx context.Context, budget time.Duration, effect func(ctx context.Context, tx *sql.Tx) error) error {
	originalBudget := max(budget, t.event.budget) // the event may have waited in a Batch before
	run := t.newRun(ctx, t.event, originalBudget)
	defer func() { run.done() }() // insertRowsOf replaces run.done
	queued, err := t.call(ctx, run, effect)
	if err == nil && queued && !t.connectionClosed {
		err = t.insertRowsOf(run)
	}
	rollsBack := err != nil
	stop := t.hurryAfter(ctx, rollsBack)
	defer stop()
	if err != nil {
		err = t.failed(run, err) // rolls back, and decides whether the attempt counts
	} else {
		err = t.commit(run)
	}
	return run.explain(err) // names HandlerTimeout if the effect has outlasted it
}

// call runs the effect, and reports whether it has queued rows with event.QueueInsert. If the effect panics, call rolls back and checks
// whether the effect had ended the transaction. The panic then continues.
func (t *soleTx) call(ctx context.Context, run *effectRun, effect func(ctx context.Context, tx *sql.Tx) error) (queued bool, err error) {
	result := failure.ErrUnwound // stays if the effect panics or calls runtime.Goexit
	returned := false
	defer func() {
		queued, err = t.afterEffect(run, result)
		t.connectionClosed = err == nil && t.session.Closed()
		t.pgxConn.Release() // the effect may not reach the pgx connection any more
		if !returned {
			const rollsBack = true
			stop := t.hurryAfter(ctx, rollsBack)
			defer stop()
			err = t.failed(run, err)
		}
	}()
	result = effect(&run.watch, t.tx)
	returned = true
	return queued, err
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
func (t *soleTx) commit(run *effectRun) error {
	// The transaction may be over already, because the effect has ended it or its context has ended. Check that first: once
	// Commit has been called, its error does not tell whether COMMIT was sent.
	if t.pgxSawNoTx || t.ctx.Err() != nil {
		return t.endedEarly(run)
	}
	if t.connectionClosed {
		return t.notSent(run)
	}
	if !t.fixedSnapshot { // otherwise the key is released after the commit
		if err := t.store.releaseAs(t.ctx, t.tx, t.role, t.key); err != nil {
			return t.notReleased(err)
		}
	}
	// Confirmed refuses a success if t.ctx has ended during COMMIT, because a synchronous standby may then lack the transaction.
	if err := postgres.Confirmed(t.ctx, t.tx.Commit()); err != nil {
		if failure.OutcomeUnknown(err) {
			t.handOver(false) // the commit may have succeeded, and with it the claim on the key's next event
		}
		return t.judge(notCommitted(err), commitError(err))
	}
	t.handOver(true) // if take has claimed the key's next event, the same worker gets it
	if t.fixedSnapshot {
		t.releaseAfterwards()
	}
	return nil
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
	return t.judge(f, err)
}

// releaseAfterwards releases the key in a separate transaction at read committed. A transaction at a stricter level would not see
// an event that began to wait after its snapshot. If the process ends first, the key stays blocked until a Subscriber's sweep finds
// it.
func (t *soleTx) releaseAfterwards() {
	if t.key.hash == nil { // the event has blocked no key, or take.sql has released it
		return
	}
	t.endTx() // frees the connection first, because the pool may have no other for the second transaction
	if _, err := t.store.sweepKey(t.ctx, t.key); err != nil {
		t.store.logger.Info("Cannot release the next event of a key; it waits for the next sweep",
			t.event.logFields().Add(watermill.LogFields{"error": err.Error()}))
	}
}

func (e *Event) logFields() watermill.LogFields {
	return logkeys.Consumed(e.Consumer, e.Delivery.Topic, e.ID, e.Headers).Fields()
}
