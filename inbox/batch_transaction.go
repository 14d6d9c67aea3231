package inbox

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/postgres"
)

const (
	// batchTime is the time after which a shared transaction starts no more effects.
	batchTime = time.Second
	// batchLockTimeout limits the wait for another transaction that handles one of the events. It is short because all members wait.
	batchLockTimeout = 100 * time.Millisecond

	savepointSQL     = "savepoint millrace_event"
	checkSQL         = "select pg_current_xact_id_if_assigned()::text"
	nextSavepointSQL = "release savepoint millrace_event; savepoint millrace_event" // one round trip
	rollbackToSQL    = "rollback to savepoint millrace_event"
)

var (
	//go:embed sql/unmark_batch.sql
	unmarkBatchSQL string

	errUnwound = errors.New("the effect panicked or ended its goroutine")
	errEnded   = errors.New("an effect has ended the transaction")
	errNoTime  = errors.New("the shared transaction was open for too long")
	errSpoilt  = errors.New("an effect failed in a transaction without savepoints")
)

// sharedTx is one transaction of a Batch.
type sharedTx struct {
	store      *Store
	limits     Limits
	savepoints bool // each effect has a savepoint, so a failure undoes only that effect
	applied    bool // an effect has succeeded, and later effects see its settings
	committing bool // until then, ErrOutcomeUnknown can only be about another transaction that an effect ran

	ctx      context.Context //nolint:containedctx // the transaction's own; ends with it
	cancel   context.CancelFunc
	slot     slot
	tx       *sql.Tx
	held     *postgres.Held
	endTx    func()
	xid      string
	queues   []*queue // of effects without a savepoint
	lifetime *time.Timer
}

// handle runs the transaction and sets each member's outcome or error. A member with neither falls back to Store.Once. The
// returned error is the reason for that, unless the member has its own reason.
func (t *sharedTx) handle(members []*member) error {
	for _, m := range members {
		m.begun, m.left = false, false
	}
	if t.limits.IdleTimeout == 0 {
		for _, m := range members {
			t.limits.IdleTimeout = max(t.limits.IdleTimeout, m.due+idleMargin)
		}
	}
	t.ctx, t.cancel = context.WithCancel(context.Background())
	defer t.cancel()
	err := t.share(members)
	if t.tx != nil {
		t.endTx()
	}
	t.slot.release()
	if err == nil {
		return nil
	}
	for _, m := range members { // only an effect's own failure outlasts the transaction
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

func (t *sharedTx) share(members []*member) (err error) {
	detach := t.endWithout(members)
	defer detach()
	if t.slot, err = t.store.pool.acquire(t.ctx, t.store.db); err != nil {
		return err
	}
	if t.tx, t.held, t.endTx, err = postgres.Hold(t.ctx, t.store.db, &sql.TxOptions{Isolation: sql.LevelReadCommitted}); err != nil {
		return infrastructure("batch: begin", err)
	}
	taken, err := t.take(members)
	if err != nil {
		return infrastructure("batch: take events", err)
	}
	if !detach() {
		return infrastructure("batch: take events", context.Canceled)
	}
	t.lifetime = time.AfterFunc(t.limits.IdleTimeout+postgres.SettleTimeout, t.cancel)
	defer t.lifetime.Stop()
	err = t.apply(taken)
	t.held.Release()
	if err == nil {
		err = t.check(len(taken))
	}
	if err == nil {
		err = t.insertQueued()
	}
	if err != nil {
		if t.endedByEffect(err) || errors.Is(err, errEnded) {
			_ = t.tx.Rollback() // giveBack may need this connection
			err = errors.Join(err, t.giveBack(taken))
		}
		return err
	}
	if err := t.undo(t.ctx, t.tx, taken); err != nil {
		return infrastructure("batch: give events back", err)
	}
	if t.ctx.Err() != nil { // here it is certain that no COMMIT was sent; after Commit it is not
		return infrastructure("batch: commit", context.Canceled)
	}
	t.committing = true
	if err := t.tx.Commit(); err != nil {
		err = notCommitted(err)
		if !t.savepoints && !IsInfrastructure(err) {
			return errSpoilt
		}
		return err
	}
	return nil
}

// check detects an effect that ended the transaction or ignored an error. With savepoints, releasing the savepoint detects both.
func (t *sharedTx) check(taken int) error {
	if t.savepoints || taken == 0 {
		return nil
	}
	var xid sql.NullString
	err := t.tx.QueryRowContext(t.ctx, checkSQL).Scan(&xid)
	switch state := postgres.State(err); {
	case err == nil && xid.String == t.xid:
		return nil
	case err == nil:
		return infrastructure("batch: check transaction", errEnded)
	case state == postgres.InFailedTransaction:
		return errSpoilt
	}
	return infrastructure("batch: check transaction", err)
}

// insertQueued inserts the queued rows of effects that ran without savepoints. Any effect may have caused an error. The time
// limit is short, so that all members have time left to run again.
func (t *sharedTx) insertQueued() error {
	ctx, cancel := context.WithTimeout(t.ctx, insertTime)
	defer cancel()
	if err := insertQueued(ctx, t.tx, t.queues); err != nil {
		return errSpoilt
	}
	t.lifetime.Reset(postgres.SettleTimeout)
	return nil
}

// endWithout cancels the transaction once the contexts of all members have ended, so a shutdown never waits for a connection or a
// lock. detach stops watching, and returns false if the transaction was cancelled already.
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
		switch {
		case m.ctx.Err() != nil:
			m.err = infrastructure("batch", context.Cause(m.ctx))
			continue
		case time.Since(start) > batchTime:
			m.reason = errNoTime
			continue
		}
		if err := t.effect(m); err != nil {
			return err
		}
	}
	return nil
}

// effect runs the effect of one member. An error means that the transaction is over.
func (t *sharedTx) effect(m *member) error {
	allowed := t.limits.handlerTime(m.ctx)
	waited := allowed < m.due/2
	t.lifetime.Reset(max(m.due, t.limits.IdleTimeout) + postgres.SettleTimeout)
	run, ctx, done := t.store.newEffectRun(m.ctx, m.event.Consumer, t.tx, t.held, allowed)
	later := &run.later
	defer done()
	m.begun = true
	left, err := later.close(m.takeTurn(t.ctx, turn{ctx: &run.witness, tx: t.tx}))
	err = t.slot.explain(&run.witness, err, allowed)
	waited = waited || t.store.timedOutInSilence(ctx, err)
	if !t.savepoints {
		t.queues, m.left = append(t.queues, later), left
		return t.unprotected(ctx, m, err, waited)
	}
	if err == nil && left {
		var stop context.CancelFunc
		ctx, stop = settling(ctx, t.ctx, t.lifetime)
		defer stop()
		err = insertQueued(ctx, t.tx, []*queue{later})
	}
	if err == nil {
		_, err = t.tx.ExecContext(t.ctx, nextSavepointSQL)
		if err == nil {
			m.outcome, t.applied = Applied, true
			return nil
		}
		if postgres.State(err) != postgres.InFailedTransaction {
			return infrastructure("batch: release savepoint", err)
		}
		err = fmt.Errorf("inbox: the handler ignored an error of a statement: %w", err)
	}
	_, lost := t.tx.ExecContext(t.ctx, rollbackToSQL)
	own := errors.Is(err, errUnwound) || ctx.Err() != nil && !waited
	if own || lost == nil && !t.applied && !lostRace(err) && !needsAttribution(err) {
		m.err = rolledBack(ctx, lost, err, waited)
	} else { // the cause may be the connection, a lock of this batch or a setting of an earlier effect
		m.reason = err
	}
	if lost != nil {
		return infrastructure("batch: roll back to savepoint", lost)
	}
	return nil
}

// unprotected judges the result of an effect that ran without a savepoint. An earlier effect may have caused the error, by
// ignoring an error or ending the transaction. So even a permanent error only leads to another run. Only a panic or a timeout
// counts against this effect at once.
func (t *sharedTx) unprotected(ctx context.Context, m *member, err error, waited bool) error {
	switch {
	case err == nil:
		m.outcome = Applied
		return nil
	case errors.Is(err, errUnwound), ctx.Err() != nil && !waited:
		m.err = rolledBack(ctx, nil, err, waited)
	case lostRace(err): // the others do not wait for that lock again
		m.begun, m.reason = false, err
	default:
		m.begun = false
	}
	if t.endedByEffect(err) {
		return infrastructure("batch", err)
	}
	return errSpoilt
}

// lostRace reports whether err is a conflict with another transaction. Locks of the effect's own batch may have caused it.
func lostRace(err error) bool {
	switch postgres.State(err) {
	case postgres.SerializationFailure, postgres.Deadlock, postgres.LockNotAvailable:
		return !event.IsPermanent(err)
	}
	return false
}

// undo removes the rows of the taken events that did not take effect.
func (t *sharedTx) undo(ctx context.Context, on postgres.Executor, taken []*member) error {
	var ids []string
	for _, m := range taken {
		if m.outcome != Applied {
			ids = append(ids, m.event.ID)
		}
	}
	if len(ids) == 0 {
		return nil
	}
	_, err := postgres.Exec(ctx, on, t.store.query(unmarkBatchSQL), taken[0].event.Consumer, pq.Array(ids), t.xid)
	return err
}

// endedByEffect reports whether an effect committed or rolled back, against the rules. After such a commit, later events have an
// inbox row but no effect, and earlier events lack their queued rows.
func (t *sharedTx) endedByEffect(err error) bool {
	state := postgres.State(err)
	return t.ctx.Err() == nil && (errors.Is(err, sql.ErrTxDone) || state == postgres.NoActiveTransaction)
}

// giveBack deletes the inbox rows that an effect committed for unfinished events, so those events can be handled again.
func (t *sharedTx) giveBack(taken []*member) error {
	ctx, cancel := context.WithTimeout(context.Background(), postgres.SettleTimeout)
	defer cancel()
	var unhandled []*member
	for _, m := range taken {
		if !m.begun || m.left {
			m.outcome = 0
			unhandled = append(unhandled, m)
		}
	}
	return t.undo(ctx, t.store.db, unhandled)
}
