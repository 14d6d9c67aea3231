package inbox

// This file has what every transaction with effects does, for one event (soleTx) or for several (sharedTx). The steps are: begin,
// then newRun and afterEffect around each effect, then end.
//
// After a successful effect, the inbox asks the driver whether the transaction is still open. Asking the server would cost a round
// trip.

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/consumer/admission"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/guard"
)

// effectTx is a transaction in which effects run.
type effectTx struct {
	store  *Store
	limits Limits

	// ctx is independent of the caller's context, so that the transaction can commit during a shutdown. cancel rolls it back.
	ctx    context.Context //nolint:containedctx // the transaction's own; ends with it
	cancel context.CancelFunc
	// lifetime calls cancel when the transaction has taken too long. At first it limits the time to begin and to take the events, if
	// the consumer has asked for that (admission.Terms.BeginTimeout). From the first effect on, extend renews it.
	lifetime *time.Timer

	// begin sets these fields.
	slot    slot
	tx      *sql.Tx
	session postgres.Session
	pgxConn *postgres.Held // lets an effect reach the pgx connection under tx; nil with other drivers
	endTx   func()         // rolls back unless tx is over, and frees the connection; it may be called again

	pgxSawNoTx bool // set by afterEffect: pgx has reported that the session is in no transaction, so the effect has ended it
}

// begin waits for a slot and a connection, and begins the transaction. first is its first or only event, and terms are the
// conditions under which the consumer has admitted that event. Call end afterwards, also after an error.
//
// opening is the first statement, or nil. A pgx pool sends it together with BEGIN, and leaves the result in it.
func (t *effectTx) begin(first *Event, terms admission.Terms, opening *postgres.Opening) (err error) {
	if !terms.NoHandler { // a transaction in which only Millrace's own statements run needs no slot
		// A parked event is claimed for a limited time. Renew that claim during the wait, or another process would deliver the event too.
		stopRenewing := t.store.keepClaim(t.ctx, first, t.limits.HandlerTimeout)
		t.slot, err = t.store.pool.acquire(t.ctx, t.store.db, first)
		stopRenewing()
		if err != nil {
			return err
		}
	}
	// The consumer may have been paused or stopped during the wait for the slot.
	if err := terms.Check(); err != nil {
		return err
	}
	if terms.BeginTimeout > 0 {
		t.cancelAfter(terms.BeginTimeout)
	}
	ctx := t.ctx
	if opening != nil {
		ctx = opening // an Opening is a context, because database/sql passes nothing else to the pool
	}
	return t.connect(ctx)
}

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

// begunInTime stops the timer of the BeginTimeout. It returns false if the timer has already cancelled the transaction.
func (t *effectTx) begunInTime() bool { return t.lifetime == nil || t.lifetime.Stop() }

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

// end rolls back unless the transaction is over, and frees its connection and its slot.
func (t *effectTx) end() {
	if t.lifetime != nil {
		t.lifetime.Stop()
	}
	if t.tx != nil {
		t.endTx()
	}
	t.slot.free()
	t.cancel()
}

// extend lets the transaction live for d from now, plus the time for a commit. After that, it is cancelled.
func (t *effectTx) extend(d time.Duration) { t.cancelAfter(d + postgres.SettleTimeout) }

// cancelAfter replaces the transaction's time limit.
func (t *effectTx) cancelAfter(d time.Duration) {
	if t.lifetime == nil {
		t.lifetime = time.AfterFunc(d, t.cancel)
	} else {
		t.lifetime.Reset(d)
	}
}

// effectRun is the state of one run of an effect. Its parts are values and not pointers, so that a run needs only one allocation
// for them.
type effectRun struct {
	event  *Event
	caller context.Context //nolint:containedctx // the context of the call, without HandlerTimeout

	// The effect's context has four layers. From the inside: scope adds the transaction, ack notices the handler's own ack, ctx adds the
	// time limit, and watch is what the effect gets.
	watch postgres.PoolWatch // notices if the time ran out while the effect waited for a second connection
	ctx   context.Context    //nolint:containedctx // the effect's time limit
	done  context.CancelFunc // ends ctx
	ack   ackWatch
	scope txcontext.Scope // gives the effect its transaction

	// insertRowsOf sets these, because the insert of the queued rows has a time limit of its own.
	insertCtx  context.Context //nolint:containedctx // nil unless that insert has begun
	insertDone context.CancelFunc

	queuedRows queue         // the rows of event.QueueInsert
	savepoints atomic.Uint64 // numbers the savepoints that the effect sets through pgx

	allowed     time.Duration // the budget that was left when the effect started
	limit       time.Time     // when HandlerTimeout ends; zero if the caller's deadline comes first
	startedLate bool          // waiting has used up more than half of the budget, so a timeout is not the effect's fault

	// afterEffect sets leftWriter if the effect has returned while another of its goroutines was still writing in the transaction.
	// A savepoint cannot undo such an effect, because the goroutine continues to write.
	leftWriter bool
}

// newRun prepares one run of an effect. budget is the time that the effect had before it waited for a connection or a batch. Call
// the run's end afterwards.
func (t *effectTx) newRun(ctx context.Context, e *Event, budget time.Duration) *effectRun {
	t.extend(max(budget, t.limits.IdleTimeout))
	run := &effectRun{caller: ctx, allowed: t.limits.budgetLeft(ctx), event: e}
	if run.allowed == t.limits.HandlerTimeout { // otherwise the caller's deadline comes first
		run.limit = time.Now().Add(run.allowed)
	}
	run.startedLate = run.allowed < budget/2
	// Through its context, the effect reaches the transaction, the queue for its rows and, with pgx, the connection.
	access := txcontext.Tx{SQL: t.tx, Queue: run.queuedRows.add}
	if t.pgxConn != nil {
		access.Conn, access.Savepoints = t.pgxConn, &run.savepoints
	}
	run.scope.Pool = t.store.db
	run.scope.Rows = &run.queuedRows
	run.scope.Handler.Consumer, run.scope.Handler.Schema = e.Consumer, t.store.schema
	run.scope.Handler.Acked = e.Terms.Acked
	withTx := run.scope.Begin(ctx, access)
	watched, endWatch := run.ack.begin(withTx, e.Terms.Acked)
	limited, cancel := context.WithTimeout(watched, run.allowed)
	run.ctx, run.done = limited, func() {
		cancel()
		endWatch()
	}
	run.watch.Context = run.ctx
	return run
}

// afterEffect ends an effect's access to the transaction. result is what the effect has returned. queued says whether there are rows
// to insert.
//
// Even if result is nil, err is set in these cases:
//   - The effect's context has ended, so the effect may have hidden the error of a cancelled call. See effect_ack.go for the exception.
//   - The effect has left a goroutine that still writes in the transaction.
//   - One of the effect's queued rows was refused, or queue.Fail was called.
func (t *effectTx) afterEffect(run *effectRun, result error) (queued bool, err error) {
	writerErr := run.scope.End() // an error if a goroutine of the effect is still writing
	run.leftWriter = writerErr != nil
	t.pgxSawNoTx = t.pgxConn.Idle()
	if ended := cmp.Or(run.ctx.Err(), run.caller.Err()); result == nil && ended != nil && !run.ack.wasHeard() {
		result = failure.LateSuccess(ended)
	}
	result = guard.Safe(result) // replaces an error whose methods panic, such as a nil pointer
	err = cmp.Or(result, writerErr)
	return run.queuedRows.close(err)
}

// observe returns the facts about a failed run that are known without asking the server. The run is excused if it has started late,
// so that its timeout does not count. observe also returns err, with advice added if the effect timed out while it waited for a
// connection.
func (t *effectTx) observe(run *effectRun, err error) (failure.Facts, error) {
	ended := run.lastContext().Err()
	f := failure.Facts{
		Error: failure.KindOf(err), Excused: run.startedLate,
		TimedOut: errors.Is(ended, context.DeadlineExceeded), Stopped: errors.Is(ended, context.Canceled),
	}
	// Starved means that the effect timed out while it waited for a second connection, which other effects held.
	f.Starved, err = t.slot.noteStarvation(&run.watch, err, run.allowed)
	return f, err
}

// lastContext returns the context of the run's last step: the effect, or the insert of its rows. A failure comes from that step.
func (r *effectRun) lastContext() context.Context {
	if r.insertCtx != nil {
		return r.insertCtx
	}
	return r.ctx
}

// end ends the run's contexts.
func (r *effectRun) end() {
	r.done()
	if r.insertDone != nil {
		r.insertDone()
	}
}

// overran reports whether HandlerTimeout has passed.
func (r *effectRun) overran() bool { return !r.limit.IsZero() && !time.Now().Before(r.limit) }

// explain names HandlerTimeout in the error of a run that has outlasted it, unless the database is at fault.
func (r *effectRun) explain(err error) error {
	if err == nil || !r.overran() || errors.Is(err, ErrInfrastructure) {
		return err
	}
	return &failure.Overrun{Limit: r.allowed, Err: err}
}

// insertRowsOf inserts the queued rows of a successful effect. The insert gets the rest of the effect's time, but at least
// insertTime. Its context derives from the transaction's, so a shutdown does not cancel it.
func (t *effectTx) insertRowsOf(run *effectRun) error {
	limit := insertTime
	if deadline, ok := run.ctx.Deadline(); ok {
		limit = max(limit, time.Until(deadline))
	}
	t.extend(limit)
	run.done()
	run.insertCtx, run.insertDone = context.WithTimeout(t.ctx, limit)
	return insertQueued(run.insertCtx, t.tx, []*queue{&run.queuedRows})
}
