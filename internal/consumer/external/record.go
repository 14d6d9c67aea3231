// Package external stores the calls that handlers make to other systems.
//
// A [Record] is a row of external_effect: it has begun before the call, and has the outcome afterwards. handlers.External and
// handlers.Call write the same records. Call runs outside its event's transaction, so it also holds a [Lease].
package external

import (
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"encoding/binary"
	"errors"
	"fmt"
	"time"

	"github.com/google/uuid"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

var (
	//go:embed sql/begin.sql
	beginSQL string
	//go:embed sql/end.sql
	endSQL string
	//go:embed sql/withdraw.sql
	withdrawSQL string
)

// ErrErased ends the attempts of an erased event. The inbox stores no dead letter for such an event.
var ErrErased = event.Permanent(errors.New("handlers: the event was erased"))

// Refusal is the error of handlers.Refused.
type Refusal struct{ Err error }

func (r *Refusal) Error() string { return r.Err.Error() }
func (r *Refusal) Unwrap() error { return r.Err }

// Record names one step of an event. The database's errors from its methods are infrastructure errors.
type Record struct {
	Schema, Consumer, EventID, Step string
	Aggregate                       []byte // see AggregateHash
}

// AggregateHash returns the value by which an erasure finds an aggregate's outcomes after its events are gone. It is nil without an id.
func AggregateHash(aggregateType, id string) []byte {
	if id == "" {
		return nil
	}
	hash := sha256.Sum256([]byte(aggregateType + "\x00" + id))
	return hash[:16]
}

// AggregateOf returns the AggregateHash of an event's metadata.
func AggregateOf(metadata map[string]string) []byte {
	return AggregateHash(metadata[event.AggregateTypeKey], metadata[event.AggregateIDKey])
}

// Key returns the idempotency key. It is a UUID, because APIs commonly accept that format.
func (r Record) Key() string {
	var parts []byte
	for _, part := range []string{r.Consumer, r.EventID, r.Step} {
		parts = binary.BigEndian.AppendUint64(parts, uint64(len(part)))
		parts = append(parts, part...)
	}
	return uuid.NewHash(sha256.New(), uuid.Nil, parts, 8).String()
}

// Restore writes the record of a try again that the database has lost.
func (r Record) Restore(ctx context.Context, db postgres.Executor) error {
	_, _, err := r.begin(ctx, db, Lifetime{}, "", false)
	return err
}

// Begin records that a try begins, for a caller that takes no lease. If the step is done, it returns the outcome, and no call is needed.
// If the try could outlast the idempotency key of an earlier one, the error is ErrExpired, and permanent.
//
// If the step has begun under another delivery's lease, Begin waits for the outcome or for the end of that lease. It gives up after half
// the time of ctx, because a call that began later could not finish. holder is the Lease.Holder of the caller's own delivery, or "".
func (r Record) Begin(ctx context.Context, db *sql.DB, lifetime Lifetime, holder string) (done bool, outcome []byte, err error) {
	began := time.Now()
	deadline, limited := ctx.Deadline()
	other := watch{db: db, schema: r.Schema, consumer: r.Consumer, eventID: r.EventID}
	for looks := 1; ; looks++ {
		if done, outcome, err = r.begin(ctx, db, lifetime, holder, true); !errors.Is(err, sql.ErrNoRows) {
			return done, outcome, err
		}
		over, err := other.look(ctx)
		late := limited && time.Until(deadline) < time.Since(began)+2*busyPause
		switch {
		case err != nil:
			return false, nil, err
		case over, late && other.runOut == looks: // a short time limit has no room for all graceLooks
			return r.begin(ctx, db, lifetime, holder, false)
		case late, backoff.Sleep(ctx, busyPause) != nil:
			return false, nil, r.failed("begin", errors.New("another delivery of the event is still making this call"))
		}
	}
}

func (r Record) begin(ctx context.Context, db postgres.Executor, lifetime Lifetime, holder string, respectLease bool) (done bool, outcome []byte, err error) {
	var answer Answer
	outcome, err = queryOutcome(ctx, db, postgres.Statement(beginSQL, r.Schema), &answer,
		r.Consumer, r.EventID, r.Step, r.Key(), postgres.Nullable(r.Aggregate), respectLease, holder, lifetime.maxUnknown())
	if answer == Expired {
		return false, nil, event.Permanent(fmt.Errorf("handlers: external effect %s: %w", r.Step, ErrExpired))
	}
	return answer == Recorded, outcome, r.failed("begin", err)
}

// End records an outcome, and returns the outcome that was recorded first. If the event is erased, it records no content and returns ErrErased.
func (r Record) End(ctx context.Context, db *sql.DB, outcome []byte) ([]byte, error) {
	var erased bool
	outcome, err := readCommitted(ctx, db, postgres.Statement(endSQL, r.Schema), &erased, r.Consumer, r.EventID, r.Step, postgres.Nullable(outcome))
	if erased {
		return nil, ErrErased
	}
	return outcome, r.failed("record the outcome", err)
}

// Fail ends a try that has failed with cause, and returns cause. After a Refusal, the step no longer counts as begun.
func (r Record) Fail(ctx context.Context, db postgres.Executor, cause error) error {
	if !errors.As(cause, new(*Refusal)) {
		return cause
	}
	if err := r.Withdraw(ctx, db); err != nil {
		return fmt.Errorf("%w (the refusal is not recorded: %s)", cause, err.Error()) // only cause decides the event's fate
	}
	return cause
}

// Withdraw undoes Begin for a try that has certainly had no effect.
func (r Record) Withdraw(ctx context.Context, db postgres.Executor) error {
	_, err := postgres.Exec(ctx, db, postgres.Statement(withdrawSQL, r.Schema), r.Consumer, r.EventID, r.Step)
	return err
}

// readCommitted works like queryOutcome, and puts the time limits in front of the arguments. At a higher level than read committed, the
// statement would miss the erasure or the discard that it has waited for. It then does nothing, and runs again in a transaction.
func readCommitted(ctx context.Context, db *sql.DB, statement string, answer any, args ...any) ([]byte, error) {
	limit := postgres.Milliseconds(LeaseTime / 2)
	args = append([]any{limit, limit}, args...)
	outcome, err := queryOutcome(ctx, db, statement, answer, args...)
	if !errors.Is(err, sql.ErrNoRows) {
		return outcome, err
	}
	err = postgres.Tx{}.Run(ctx, db, func(tx *sql.Tx) (err error) {
		outcome, err = queryOutcome(ctx, tx, statement, answer, args...)
		return err
	})
	return outcome, err
}

// queryOutcome runs a statement that returns an answer, an outcome, and whether that is null.
func queryOutcome(ctx context.Context, db postgres.Querier, statement string, answer any, args ...any) (outcome []byte, err error) {
	var null bool
	if err := postgres.QueryRow(ctx, db, statement, args...).Scan(answer, &outcome, &null); err != nil {
		return nil, err
	}
	if outcome == nil && !null {
		outcome = []byte{} // lib/pq reads both as nil where bytea_output is escape
	}
	return outcome, nil
}

// failed returns nil if err is nil.
func (r Record) failed(doing string, err error) error {
	if err == nil {
		return nil
	}
	err = fmt.Errorf("handlers: external effect %s: %s: %w: %w", r.Step, doing, failure.ErrInfrastructure, err)
	if postgres.Class(err) == postgres.DataClass || postgres.State(err) == postgres.ProgramLimitExceeded { // the database refuses a value
		return failure.Doubt.Explain(err)
	}
	return err
}
