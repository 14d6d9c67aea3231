package retention

import (
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"time"

	"github.com/lib/pq"

	"github.com/millrace-go/millrace/internal/database/lease"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/process/logkeys"
	"github.com/millrace-go/millrace/internal/retentionrule"
)

// pressureInterval is how often a pass checks replication lag and lock waits.
const pressureInterval = 500 * time.Millisecond

var (
	//go:embed sql/renew.sql
	renewSQL string
	//go:embed sql/pressure.sql
	pressureSQL string
	//go:embed sql/run_abandon.sql
	runAbandonSQL string
)

const (
	// cutsSQL subtracts ages in milliseconds from $2, or from the current time if $2 is null or later.
	cutsSQL = `select least({{schema}}.clock(), $2::timestamptz) - age * interval '1 millisecond' from unnest($1::bigint[]) with ordinality u(age, n) order by n`
	// controlLockSQL keeps reconciliations from beginning until this transaction has ended.
	controlLockSQL = `select one from {{schema}}.ledger_control for update`
)

// stopped is a reason to end a pass early. It is not a failure.
type stopped struct{ why string }

func (s stopped) Error() string { return s.why }

var errReconciling = stopped{"a reconciliation is running"}

// pass is one pass of a Cleaner.
type pass struct {
	*Cleaner

	policy    policy // the cleaner's, or that of a purge
	log       eventLog
	overrides bool // the user has overruled all other cleaners
	probing   bool // a dry run that ends at the first row that it would delete

	planned *selection // collects what a dry run would delete, for Config.Confirm
	only    *selection // what Config.Confirm has accepted

	dry    bool
	asOf   time.Time // zero = now
	cuts   cuts
	result Result
	lease  *lease.Renewer
	looked time.Time     // the last check of the pressure
	took   time.Duration // the last statement; zero before the first

	beside   bool         // it may delete below the floor of a running reconciliation
	floor    sql.NullTime // of the reconciliation that was running at the last batch
	heldBack bool         // a floor was lower than a cut
	cleaned  cleaned      // what the pass has last recorded

	measured time.Time // the last measurement of the pace; zero if the pass takes none
	reported int64     // the deleted events that the pace includes
}

// cuts are the times before which rows are old. A cut is nil if the rows are kept forever, or left to another cleaner.
type cuts struct {
	outbox, parked, inbox, duplicates, audit, replays, effects, findings *time.Time

	// resent is the earlier of the inbox and outbox cuts. An event with a duplicate sent after it stays, which keeps the inbox row that
	// recognises the duplicate.
	resent time.Time
}

// run cleans the outbox last, so that PlanAsOf, which deletes nothing, gives the same counts. The next pass deletes the inbox rows and
// log rows of those events.
func (p *pass) run(ctx context.Context) error {
	return p.runWhole(ctx, (*pass).cleanInbox, (*pass).cleanAged, (*pass).cleanLog, (*pass).cleanOutbox)
}

// runUnplanned cleans the outbox first, so that it reads each inbox row only once.
func (p *pass) runUnplanned(ctx context.Context) error {
	return p.runWhole(ctx, (*pass).cleanOutbox, (*pass).cleanLog, (*pass).cleanInbox, (*pass).cleanAged)
}

// part deletes the rows of some tables, up to the cuts of a pass.
type part func(*pass, context.Context) error

func (p *pass) runWhole(ctx context.Context, parts ...part) error {
	if err := p.readCuts(ctx); err != nil {
		return err
	}
	// With events kept forever, deleting inbox rows changes which events a reconciliation checks.
	p.beside = p.cuts.outbox != nil
	if err := p.respectOthers(ctx, parts); err != nil {
		return err
	}
	return p.runParts(ctx, parts)
}

func (p *pass) runParts(ctx context.Context, parts []part) error {
	var errs []error
	for _, clean := range parts {
		err := clean(p, ctx)
		if endsPass(ctx, err) {
			return errors.Join(append(errs, err)...)
		}
		errs = append(errs, err)
	}
	if p.heldBack {
		errs = append(errs, errReconciling)
	}
	return errors.Join(errs...)
}

// belowFloor lowers a cut to the floor of a running reconciliation, which counts on all later rows.
func (p *pass) belowFloor(cut time.Time) time.Time {
	if !p.floor.Valid || !p.floor.Time.Before(cut) {
		return cut
	}
	p.heldBack = true
	return p.floor.Time
}

// endsPass reports whether the pass must end. After any other error it continues with the next table or topic.
func endsPass(ctx context.Context, err error) bool {
	return errors.As(err, new(stopped)) || errors.Is(err, ErrHeld) || errors.Is(err, errYields) || ctx.Err() != nil
}

func (p *pass) readCuts(ctx context.Context) error {
	ages, places := []int64{0}, []**time.Time{new(*time.Time)}
	for _, rows := range rowKinds {
		if age := rows.age(p.policy); duration(age) != Forever {
			ages, places = append(ages, age), append(places, rows.cut(&p.cuts))
		}
	}
	times, err := p.readTimes(ctx, ages)
	if err != nil {
		return err
	}
	for i := range times {
		*places[i] = &times[i]
	}
	p.result.AsOf, p.cuts.resent = times[0], times[0]
	for _, cut := range []*time.Time{p.cuts.outbox, p.cuts.inbox} {
		if cut != nil && cut.Before(p.cuts.resent) {
			p.cuts.resent = *cut
		}
	}
	return nil
}

// readTimes subtracts each age, in milliseconds, from the time of the pass.
func (p *pass) readTimes(ctx context.Context, ages []int64) ([]time.Time, error) {
	return postgres.Collect(ctx, p.db, func(t *time.Time) []any { return []any{t} }, p.query(cutsSQL), pq.Array(ages),
		sql.NullTime{Time: p.asOf, Valid: !p.asOf.IsZero()})
}

// step runs before each page or batch. It pauses, renews the lease, and stops the pass if the database is under pressure.
func (p *pass) step(ctx context.Context) error {
	if p.probing && p.result.Rows() > 0 {
		return errFound
	}
	if err := backoff.Sleep(ctx, p.rest()); err != nil {
		return err
	}
	if p.config.OnProgress != nil && !p.probing {
		checked := p.result.Rows()
		for _, rows := range p.result.Kept {
			checked += rows
		}
		guard.Hook(p.logger, "OnProgress", logkeys.Event{}, func() { p.config.OnProgress(checked) })
	}
	if p.dry {
		return nil
	}
	if err := p.lease.Keep(ctx); err != nil {
		return err
	}
	if time.Since(p.looked) < pressureInterval {
		return nil
	}
	p.looked = time.Now()
	if err := p.stillRespects(ctx); err != nil {
		return err
	}
	if !p.measured.IsZero() && time.Since(p.measured) > paceInterval {
		if err := p.measure(ctx); err != nil {
			return err
		}
	}
	var lag int64
	var waits int
	if err := postgres.QueryRow(ctx, p.db, pressureSQL, p.config.Schema).Scan(&lag, &waits); err != nil {
		return fmt.Errorf("pressure: %w", err)
	}
	if behind := time.Duration(lag) * time.Millisecond; behind > p.config.MaxReplicationLag {
		return stopped{fmt.Sprintf("a replica is %s behind, more than %s", behind, p.config.MaxReplicationLag)}
	}
	if waits > p.config.MaxLockWaits {
		return stopped{fmt.Sprintf("%d transactions wait for locks, more than %d", waits, p.config.MaxLockWaits)}
	}
	return nil
}

// rest returns the pause after the last statement. It grows with that statement's time, so a busy database gets longer pauses.
func (p *pass) rest() time.Duration {
	if p.config.Pause == 0 || p.took == 0 {
		return p.took / 10
	}
	return max(p.config.Pause, p.took)
}

// timed measures f for the next pause.
func (p *pass) timed(f func() error) error {
	began := time.Now()
	err := f()
	p.took = time.Since(began)
	return err
}

// renewal returns the function that renews the cleaner's lease on db.
func (c *Cleaner) renewal(db postgres.Executor) func(context.Context) error {
	return func(ctx context.Context) error {
		err := postgres.QueryRow(ctx, db, c.query(renewSQL), c.id, c.config.Lease.Milliseconds()).Scan(new(bool))
		if errors.Is(err, sql.ErrNoRows) {
			return ErrHeld
		}
		return err
	}
}

// page runs f as a batch or, in a dry run, without lease and locks.
func (p *pass) page(ctx context.Context, f func(db postgres.Executor) error) error {
	if !p.dry {
		return p.batch(ctx, func(tx *sql.Tx) error { return f(tx) })
	}
	return p.search(ctx, f)
}

// search runs f, which only reads, without lease and locks.
func (p *pass) search(ctx context.Context, f func(db postgres.Executor) error) error {
	if err := p.step(ctx); err != nil {
		return err
	}
	return p.timed(func() error { return retentionrule.UntimedTx.Run(ctx, p.db, func(tx *sql.Tx) error { return f(tx) }) })
}

// batch runs f under the lease and the lock that retention shares with reconciliation. It stops the pass if a lock is not
// available, or a reconciliation without a floor is running. f must pass its cuts through belowFloor.
func (p *pass) batch(ctx context.Context, f func(tx *sql.Tx) error) error {
	if err := p.step(ctx); err != nil {
		return err
	}
	err := p.timed(func() error { return p.batchOnce(ctx, f) })
	if lockLost(err) {
		return stopped{"a lock could not be had within " + p.config.LockTimeout.String()}
	}
	return err
}

func (p *pass) batchOnce(ctx context.Context, f func(tx *sql.Tx) error) error {
	limit := max(p.config.Lease/2, p.config.LockTimeout)
	limited := postgres.Tx{Idle: limit, Lock: p.config.LockTimeout, Statement: limit, Durable: true, Planning: retentionrule.RowByRow}
	return limited.Run(ctx, p.db, func(tx *sql.Tx) error {
		if err := postgres.OnlyRow(ctx, tx, controlLockSQL, p.config.Schema, "ledger_control"); err != nil {
			return fmt.Errorf("lock: %w", err)
		}
		if err := p.lease.Renew(ctx, p.renewal(tx)); err != nil {
			return err
		}
		var noFloor bool
		if err := tx.QueryRowContext(ctx, p.query(runAbandonSQL), p.config.Patience.Milliseconds()).Scan(&noFloor, &p.floor); err != nil {
			return fmt.Errorf("reconciliations: %w", err)
		}
		if noFloor || p.floor.Valid && !p.beside {
			return errReconciling
		}
		return f(tx)
	})
}

// lockLost reports whether err is a lock timeout or a deadlock.
func lockLost(err error) bool {
	state := postgres.State(err)
	return state == postgres.LockNotAvailable || state == postgres.Deadlock
}
