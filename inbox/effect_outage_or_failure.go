package inbox

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"net"
	"time"

	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

var (
	// ErrInfrastructure marks an error that is not the event's fault. The database was unavailable or overloaded, or the transaction
	// lost a conflict. Deliver the event again, and do not count an attempt.
	ErrInfrastructure = failure.ErrInfrastructure
	// ErrOutcomeUnknown means that COMMIT was not confirmed. For a delivery, the error also wraps ErrInfrastructure, and the
	// next delivery finds out whether the commit happened.
	ErrOutcomeUnknown = failure.ErrOutcomeUnknown
)

// IsInfrastructure reports whether err is an outage and not a failure of the event. Outages are ErrInfrastructure, a lost or
// refused connection (including any *net.OpError), and PostgreSQL's errors of that kind. An error marked by event.Permanent is
// never an outage. Neither is the error of an ended context: check the context itself. A closed publisher counts as an outage.
//
// While the inbox's database is available, Store.Once counts an effect's connection error as a failed attempt. The same goes for an
// outage that another PostgreSQL connection reports. Otherwise an unreachable webhook, a wrong password or a statement that always
// times out would block the partition. To wait for another service without using up attempts, wrap its error in
// ErrInfrastructure.
func IsInfrastructure(err error) bool { return failure.IsInfrastructure(err) }

func infrastructure(doing string, err error) error { return failure.Infrastructure(doing, err) }

// connect begins the transaction. A failure is an outage, unless a hook of the pool refuses ctx twice, and lets another transaction
// begin after each refusal. The hook may still refuse every event, for example while a service that it asks is down.
func (t *effectTx) connect(ctx context.Context) (err error) {
	db, options := t.store.db, t.store.isolation.options()
	for again := false; ; again = true {
		t.tx, t.session, t.endTx, err = postgres.HoldSession(ctx, db, options)
		t.held = t.session.Held
		switch {
		case err == nil:
			return nil
		case IsInfrastructure(err) || !postgres.OthersCanBegin(ctx, db, options, err):
			return infrastructure("begin", err)
		case again:
			return failure.Lasting(fmt.Errorf("inbox: the pool refuses this event a connection: %w", err))
		}
	}
}

// The rest of this file collects the facts about a failed attempt. failure.Judge decides what they mean.

// answerTimeout is how long a ping may take before the database counts as unavailable.
const answerTimeout = time.Second

// sameTxSQL asks for a setting that the statement which takes an event makes for its transaction only.
const sameTxSQL = "select current_setting('millrace.handling', true) is not distinct from 'on'"

// observe returns the facts that need no statement. If the effect waited for the pool, the error gets the remedy.
func (t *effectTx) observe(run *effectRun, err error) (failure.Facts, error) {
	ended := run.ctx.Err()
	f := failure.Facts{
		Error: failure.KindOf(err), Excused: run.late,
		TimedOut: errors.Is(ended, context.DeadlineExceeded), Stopped: errors.Is(ended, context.Canceled),
	}
	f.Starved, err = t.slot.explain(&run.watch, err, run.allowed)
	return f, err
}

// probe asks the server for the state of a transaction in which an effect has failed. It does not ask a server that may be silent,
// and it does not ask whether an error of a statement has aborted the transaction unless the verdict depends on that.
func (t *soleTx) probe(f failure.Facts, err error) failure.TxState {
	if !f.Error.DependsOnSource() && (f.TimedOut || f.Stopped || postgres.State(err) != "") {
		return failure.Usable
	}
	ctx, cancel := context.WithTimeout(t.ctx, postgres.SettleTimeout)
	defer cancel()
	var same bool
	err = t.tx.QueryRowContext(ctx, sameTxSQL).Scan(&same)
	if err == nil && !same { // RESET ALL removes the setting too
		err = t.tx.QueryRowContext(ctx, t.store.query(ownRowSQL), t.event.Consumer, t.event.ID).Scan(&same)
	}
	switch {
	case err != nil:
		return failure.Aborted
	case !same:
		return failure.Escaped
	}
	t.intact = true
	return failure.Usable
}

// rollBack ends the transaction and frees its connection. It returns the state that the rollback found, or else the one seen before.
func (t *effectTx) rollBack(before failure.TxState) failure.TxState {
	err := t.tx.Rollback()
	t.endTx()
	switch {
	case errors.Is(err, sql.ErrTxDone):
		return failure.Ended
	case t.idle, postgres.NoTransaction(err), before == failure.Escaped:
		return failure.Escaped
	case postgres.Busy(err):
		return failure.Busy
	case err != nil:
		return failure.Lost
	}
	return before
}

// notCommitted returns the facts that an error of COMMIT gives.
func notCommitted(err error) failure.Facts {
	f := failure.Facts{Step: failure.Finish, Error: failure.KindOf(err)}
	switch {
	case errors.Is(err, sql.ErrTxDone):
		f.Tx = failure.Ended
	case postgres.NoTransaction(err):
		f.Tx = failure.Escaped
	case failure.IgnoredError(err):
		f.Tx = failure.Aborted
	case postgres.Busy(err): // no COMMIT was sent
		f.Tx = failure.Busy
	case failure.OutcomeUnknown(err):
		f.Step = failure.Commit
	}
	return f
}

// timedOutInSilence reports whether an effect ran out of time while the database did not answer. A closed socket means that the
// server ignored the request to cancel. That is the only evidence if the pool has no connection left for a ping.
func (s *Store) timedOutInSilence(ctx context.Context, err error) bool {
	if !errors.Is(ctx.Err(), context.DeadlineExceeded) || postgres.State(err) != "" {
		return false
	}
	if postgres.Exhausted(s.db) {
		return errors.Is(err, net.ErrClosed)
	}
	return postgres.Silent(context.WithoutCancel(ctx), s.db, 2*answerTimeout)
}

const anchorSQL = "select {{schema}}.anchor()"

// incarnation is an anchor of the database, which each restart or failover changes, and a time at which the database had it.
type incarnation struct {
	anchor string
	seen   time.Time
}

// ranThrough reports whether the database answers, and has neither restarted nor been replaced since a time. Only such calls read the
// anchor, so that a healthy event costs no statement. The first call therefore cannot tell, and the event's next delivery decides.
func (s *Store) ranThrough(ctx context.Context, since time.Time) bool {
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	var anchor string
	if err := postgres.QueryRow(ctx, s.db, s.query(anchorSQL)).Scan(&anchor); err != nil {
		return false
	}
	known := s.incarnation.Load()
	if known == nil || known.anchor != anchor {
		s.incarnation.CompareAndSwap(known, &incarnation{anchor, time.Now()})
		return false
	}
	return known.seen.Before(since)
}

func (s *Store) answers(ctx context.Context) bool {
	ctx, cancel := context.WithTimeout(ctx, answerTimeout)
	defer cancel()
	return postgres.Ping(ctx, s.db) == nil
}
