package external

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

var (
	//go:embed sql/take.sql
	takeSQL string
	//go:embed sql/check.sql
	checkSQL string
	//go:embed sql/renew.sql
	renewSQL string
	//go:embed sql/release.sql
	releaseSQL string
)

// LeaseTime is how long a lease lasts without a renewal, and so how long the event of a killed process waits.
const LeaseTime = 10 * time.Second

// busyPause is the time between two looks at an event that another delivery is calling.
const busyPause = 250 * time.Millisecond

const heldSQL = "select exists (select from {{schema}}.inbox_call where consumer = $1::text and event_id = $2::text and lease_until > {{schema}}.clock())"

// Event is an event as its delivery has found it in the inbox.
type Event struct {
	Consumer, ID, Topic string
	Key                 []byte
	Claim               sql.NullInt64 // valid if the event is parked
	Deaths              int
	Returned            bool // it is a dead letter that has returned on its topic
	DespitePause        bool // it was replayed while its consumer was paused
	Lifetime            Lifetime
}

// Lease keeps other deliveries and operators away from an event during its call. It belongs to one delivery.
type Lease struct {
	db     *sql.DB
	schema string
	event  Event
	holder string
	stored bool // inbox_call may have a row that Release has to end
}

// NewLease returns a lease that is not taken yet.
func NewLease(db *sql.DB, schema string, e Event) *Lease {
	return &Lease{db: db, schema: schema, event: e, holder: uuid.NewString()}
}

// Record returns the record of one of the event's steps.
func (l *Lease) Record(step string) Record {
	return Record{Schema: l.schema, Consumer: l.event.Consumer, EventID: l.event.ID, Step: step}
}

// Answer says what follows Take.
type Answer int

// The answers of Take. The lease is taken only with Begun and Recorded.
const (
	Busy        Answer = iota // another delivery has the lease, or the consumer is paused
	Changed                   // the event has been dealt with, or its key has become blocked
	Expired                   // the step's outcome is unknown, and a try could outlast its idempotency key
	NotAdmitted               // the step needs a call, which has to wait
	Begun                     // the step needs a call, and has begun
	Recorded                  // the step has an outcome
)

// Take takes the lease, checks the event and begins the step, in one transaction. It asks admitted only if a call is needed.
// It returns ErrErased for an erased event.
func (l *Lease) Take(ctx context.Context, step string, admitted func() bool) (answer Answer, outcome []byte, err error) {
	record := l.Record(step)
	tx, endTx, err := l.begin(ctx)
	if err != nil {
		return Busy, nil, record.failed("take the lease", err)
	}
	defer endTx()
	e := l.event
	var erased, unchanged, paused bool
	var unknown sql.NullInt64
	err = tx.QueryRowContext(ctx, l.query(takeSQL), e.Consumer, e.ID, l.holder, LeaseTime.Milliseconds(), e.Deaths).Scan(&erased)
	if err == nil {
		err = tx.QueryRowContext(ctx, l.query(checkSQL), e.Consumer, e.ID, e.Claim, e.Returned, e.Topic, postgres.Nullable(e.Key), step, e.wasDead()).
			Scan(&unchanged, &paused, &unknown)
	}
	switch {
	case errors.Is(err, sql.ErrNoRows), paused && !e.DespitePause:
		return Busy, nil, nil
	case err != nil:
		return Busy, nil, record.failed("take the lease", err)
	case !unchanged:
		return Changed, nil, nil
	case erased:
		return Changed, nil, ErrErased
	case !e.Lifetime.allows(unknown, 0):
		return Expired, nil, nil
	}
	done, outcome, err := record.Begin(ctx, tx)
	switch {
	case err != nil:
		return Busy, nil, err
	case done:
		answer = Recorded
	case admitted():
		answer = Begun
	default:
		return NotAdmitted, nil, nil
	}
	l.stored = true
	return answer, outcome, record.failed("take the lease", tx.Commit())
}

// Wait pauses at least once, and until no delivery has the lease. Call it between two tries of Take. Each try passes the crash guard,
// where a suspect stops all other handlers of its process.
func (l *Lease) Wait(ctx context.Context) error {
	for held := true; held; {
		if err := backoff.Sleep(ctx, busyPause); err != nil {
			return err
		}
		looking, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
		err := postgres.QueryRow(looking, l.db, l.query(heldSQL), l.event.Consumer, l.event.ID).Scan(&held)
		cancel()
		if err != nil {
			return failure.Infrastructure("wait for the lease of a call", err)
		}
	}
	return nil
}

// End works like Record.End. It records the outcome even if the lease has ended.
func (l *Lease) End(ctx context.Context, step string, outcome []byte) ([]byte, error) {
	record := l.Record(step)
	tx, endTx, err := l.begin(ctx)
	if err != nil {
		return nil, record.failed("record the outcome", err)
	}
	defer endTx()
	if outcome, err = record.End(ctx, tx, outcome); err != nil && !errors.Is(err, ErrErased) {
		return nil, err
	}
	return outcome, cmp.Or(record.failed("record the outcome", tx.Commit()), err)
}

// Renew extends the lease, unless another delivery has taken it.
func (l *Lease) Renew(ctx context.Context) error {
	_, err := postgres.Exec(ctx, l.db, l.query(renewSQL), l.event.Consumer, l.event.ID, l.holder, LeaseTime.Milliseconds())
	return err
}

// Release ends the lease. It runs no statement if the lease was not taken.
func (l *Lease) Release(ctx context.Context) error {
	if !l.stored {
		return nil
	}
	l.stored = false
	_, err := postgres.Exec(ctx, l.db, l.query(releaseSQL), l.event.Consumer, l.event.ID, l.holder)
	return err
}

// begin begins a durable transaction that a frozen process cannot keep open. At a higher level than read committed, a statement would
// miss the erasure or the discard that it has waited for.
func (l *Lease) begin(ctx context.Context) (*sql.Tx, func(), error) {
	tx, endTx, err := postgres.Begin(ctx, l.db, &sql.TxOptions{Isolation: sql.LevelReadCommitted})
	if err != nil {
		return nil, nil, err
	}
	limit := postgres.Milliseconds(LeaseTime / 2)
	if _, err := tx.ExecContext(ctx, l.query("select {{limits}}"), limit, limit); err != nil {
		endTx()
		return nil, nil, err
	}
	return tx, endTx, nil
}

func (l *Lease) query(template string) string { return postgres.Statement(template, l.schema) }
