package inbox

import (
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/logkeys"
)

//go:embed sql/own_row.sql
var ownRowSQL string

// doneSQL says whether an event's transaction has committed, with an effect or as a skip.
const doneSQL = `select exists (select from {{schema}}.inbox where consumer = (select $1::text) and event_id = $2::text and state = 'done')`

var errClosedEarly = errors.New("the connection was closed before COMMIT")

// soleTx is the transaction of one event.
type soleTx struct {
	effectTx
	event *Event

	began   time.Time // before it had a connection
	intact  bool      // after the effect, the server confirmed that the session is still in this transaction
	dropped bool      // the effect has succeeded, but the driver had closed the connection by then

	// Only a parked event has these.
	mark  *replayMark
	row   *takenRow
	key   recordKey // to be released, unless take.sql has done that
	role  string    // the database role to release it with
	stale bool      // the transaction keeps its first snapshot
}

// take inserts the event's row, or changes a parked or returned event's row to done. The effect may take due.
func (t *soleTx) take(due time.Duration) (taken bool, err error) {
	e := t.event
	var returned []byte
	if !e.Replayed {
		taken, err = t.insert(due)
		if taken || err != nil || !e.Returned.Own {
			return taken, err
		}
		hash := sha256.Sum256(e.Payload)
		returned = hash[:]
	}
	return t.takeStored(due, returned)
}

// apply runs the effect and commits.
func (t *soleTx) apply(ctx context.Context, due time.Duration, effect func(ctx context.Context, tx *sql.Tx) error) error {
	run := t.newRun(ctx, t.event, max(due, t.event.due))
	defer func() { run.done() }()
	queued, err := t.call(ctx, run, effect)
	if err == nil && queued && !t.dropped {
		err = t.insertRowsOf(run)
	}
	defer t.hurryAfter(ctx, err != nil)()
	if err != nil {
		return run.explain(t.failed(run, err))
	}
	return run.explain(t.commit(run))
}

// call runs the effect. A panic continues, but the effect may have ended the transaction before it.
func (t *soleTx) call(ctx context.Context, run *effectRun, effect func(ctx context.Context, tx *sql.Tx) error) (queued bool, err error) {
	result, returned := failure.ErrUnwound, false
	defer func() {
		queued, err = t.returned(run, result)
		t.dropped = err == nil && t.session.Closed()
		t.held.Release()
		if !returned {
			defer t.hurryAfter(ctx, true)()
			err = t.failed(run, err)
		}
	}()
	result, returned = effect(&run.watch, t.tx), true
	return queued, err
}

// hurryAfter cancels the transaction soon after ctx ends, so that a silent database delays no shutdown and no retry. A commit is
// hurried only by a shutdown.
func (t *soleTx) hurryAfter(ctx context.Context, rollsBack bool) (stop func() bool) {
	cancel := t.cancel
	return context.AfterFunc(ctx, func() {
		if rollsBack || errors.Is(ctx.Err(), context.Canceled) {
			time.AfterFunc(postgres.LastWords, cancel)
		}
	})
}

// failed rolls back after an effect's error. Both drivers drop the connection when a statement's context ends, so a lost
// connection is an outage only if the database does not answer. Otherwise a statement that always times out would repeat for ever.
func (t *soleTx) failed(run *effectRun, err error) error {
	defer t.hurryAfter(run.ctx, true)()
	f, err := t.observe(run, err)
	f.Tx = t.rollBack(t.probe(f, err))
	if f.Tx == failure.Lost && f.Error != failure.Permanent {
		t.silent = t.store.timedOutInSilence(run.ctx, err)
		f.Excused = f.Excused || t.silent
		f.Answers = f.Error != failure.Declared && t.store.answers(run.ctx)
	}
	return t.judge(f, err)
}

// commit releases the key's next event and commits.
func (t *soleTx) commit(run *effectRun) error {
	if t.idle || t.ctx.Err() != nil { // here it is certain that no COMMIT was sent; after Commit it is not
		f, err := t.observe(run, sql.ErrTxDone)
		if f.Step, f.Tx = failure.Finish, t.rollBack(failure.Ended); f.Tx != failure.Escaped {
			f.Tx = failure.Ended
		}
		return t.judge(f, err)
	}
	if t.dropped {
		return t.notSent(run)
	}
	if !t.stale {
		if err := t.store.releaseAs(t.ctx, t.tx, t.role, t.key); err != nil {
			return t.notReleased(err)
		}
	}
	if err := postgres.Confirmed(t.ctx, t.tx.Commit()); err != nil {
		if failure.OutcomeUnknown(err) {
			t.handOver(false)
		}
		return t.judge(notCommitted(err), commitError(err))
	}
	t.handOver(true)
	if t.stale {
		t.releaseAfterwards()
	}
	return nil
}

// notSent ends a transaction whose connection was closed before COMMIT. Usually the effect has ignored a statement whose context
// ended. That would repeat for ever if it counted as an outage.
func (t *soleTx) notSent(run *effectRun) error {
	f, err := t.observe(run, errClosedEarly)
	f.Step, f.Tx = failure.Finish, t.rollBack(failure.Lost)
	f.RanThrough = f.Tx == failure.Lost && !f.Stopped && t.store.ranThrough(t.ctx, t.began)
	return t.judge(f, err)
}

// notReleased rolls back after a failed release. That is the first statement after the effect, so open rows show there.
func (t *soleTx) notReleased(err error) error {
	f := failure.Facts{Step: failure.Finish, Error: failure.KindOf(err), Tx: t.rollBack(failure.Usable)}
	switch {
	case f.Tx != failure.Usable:
	case failure.IgnoredError(err):
		f.Tx = failure.Aborted
	case postgres.State(err) == "":
		f.Tx = failure.Busy
	case f.Error == failure.Plain: // the effect's settings may be the cause, and so may missing rights
		f.Error = failure.Refused
		fallthrough
	default:
		err = infrastructure("release followers", err)
	}
	return t.judge(f, err)
}

// commitError names the step in an error of COMMIT.
func commitError(err error) error {
	switch f := notCommitted(err); {
	case f.Step == failure.Commit, f.Tx != failure.Usable: // the verdict explains it
		return err
	case IsInfrastructure(err):
		return infrastructure("commit", err)
	}
	return fmt.Errorf("inbox: commit: %w", err)
}

// releaseAfterwards releases the key in a read committed transaction of its own. An old snapshot would miss a follower that was
// blocked meanwhile. If the process ends first, the key stays blocked until a Subscriber's sweep finds it.
func (t *soleTx) releaseAfterwards() {
	if t.key.hash == nil {
		return
	}
	t.endTx()
	if _, err := t.store.sweepKey(t.ctx, t.key); err != nil {
		t.store.logger.Info("Cannot release the next event of a key; it waits for the next sweep",
			t.event.logFields().Add(watermill.LogFields{"error": err.Error()}))
	}
}

// judge returns the error of a transaction that is over. It returns nil if a successful effect has committed by itself.
func (t *soleTx) judge(f failure.Facts, err error) error {
	t.endTx()
	switch {
	case f.Tx == failure.Ended && t.ctx.Err() == nil, f.Tx == failure.Escaped:
		if t.hasRow() {
			f.Tx = failure.Committed
		}
	case t.intact, t.silent, f.Step == failure.Commit, f.Stopped && f.Tx == failure.Lost: // nothing to find, or no time to look
	default:
		t.reportUnseenCommit()
	}
	verdict := failure.Judge(f)
	switch verdict {
	case failure.SelfCommit:
		t.store.reportCommit(t.event)
		t.handOver(false)
		t.releaseAfterwards()
		if f.Step != failure.Effect {
			return nil
		}
	case failure.SelfRollback:
		t.store.giveUp(t.event)
	}
	return verdict.Explain(err)
}

// hasRow reports whether the event's row has committed. If that stays unknown, the error is logged, because the next delivery
// would take the row for an ordinary duplicate.
func (t *soleTx) hasRow() bool {
	ctx, cancel := postgres.Settling(t.ctx)
	defer cancel()
	done, err := t.done(ctx)
	if err != nil {
		t.store.logger.Error("A handler ended its transaction, and may have committed a part of its effect",
			fmt.Errorf("%w: %w", failure.ErrEndedByHandler, err), t.event.logFields())
	}
	return done
}

// reportUnseenCommit logs an event that has its row although its attempt failed. The effect may have committed, and then begun
// another transaction or lost the connection. The next attempt would take the row for an ordinary duplicate. The verdict stays,
// because another delivery may have written the row since the rollback.
func (t *soleTx) reportUnseenCommit() {
	ctx, cancel := postgres.Settling(t.ctx)
	defer cancel()
	if done, err := t.done(ctx); err == nil && done { // an outage shows in the next attempt
		t.store.logger.Error("A handler committed before it failed, unless another process has just handled the event",
			failure.SelfCommit.Explain(nil), t.event.logFields())
		t.handOver(false)
		t.releaseAfterwards()
	}
}

func (t *soleTx) done(ctx context.Context) (done bool, err error) {
	err = postgres.QueryRow(ctx, t.store.db, t.store.query(doneSQL), t.event.Consumer, t.event.ID).Scan(&done)
	return done, err
}

// reportCommit logs an event whose inbox row a handler has committed.
func (s *Store) reportCommit(e *Event) {
	s.logger.Error("A handler committed the inbox's transaction", failure.SelfCommit.Explain(nil), e.logFields())
}

// giveUp stores an event whose effect may have committed in part, so that only a person runs it again. It publishes no dead-letter
// record, which a requeuer would send back.
func (s *Store) giveUp(e *Event) {
	ctx, cancel := postgres.Settling(context.Background())
	defer cancel()
	cause := failure.SelfRollback.Explain(nil)
	_, err := s.Bury(ctx, *e, Death{Class: ClassPermanent, FirstError: cause.Error(), LastError: cause.Error()}, nil)
	s.logger.Error("Event is given up", errors.Join(cause, err), e.logFields())
}

func (e *Event) logFields() watermill.LogFields {
	return logkeys.Consumed(e.Consumer, e.Delivery.Topic, e.ID, e.Headers).Fields()
}
