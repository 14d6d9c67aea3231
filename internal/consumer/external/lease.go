package external

import (
	"cmp"
	"context"
	"database/sql"
	_ "embed"
	"errors"
	"time"

	"github.com/google/uuid"

	"github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/process/backoff"
)

var (
	//go:embed sql/take.sql
	takeSQL string
	//go:embed sql/held.sql
	heldSQL string
	//go:embed sql/renew.sql
	renewSQL string
)

const releaseSQL = "select {{schema}}.release_call($1::text, $2::text, $3::uuid, $4::integer)"

// LeaseTime is how long a lease lasts without a renewal.
const LeaseTime = 10 * time.Second

const (
	// busyPause is the time between two looks at an event that another delivery is calling.
	busyPause = 250 * time.Millisecond
	// graceLooks is how often in a row a delivery must find a lease run out before it takes the lease over. That takes five seconds.
	// The cause may be an outage of the database, which the holder has survived. A process that has just started cannot know that.
	graceLooks = 20
)

// Event is an event as its delivery has found it in the inbox.
type Event struct {
	Consumer, ID, Topic string
	Key                 []byte
	Aggregate           []byte        // see AggregateHash
	Claim               sql.NullInt64 // valid if the event is parked
	Deaths              int
	Returned            bool // it is a dead letter that has returned on its topic
	DespitePause        bool // it was replayed while its consumer was paused
	Lifetime            Lifetime
}

// Lease keeps other deliveries and operators away from an event during its call. It belongs to one delivery.
type Lease struct {
	db        *sql.DB
	schema    string
	running   *Running
	event     Event
	holder    string
	stored    bool         // inbox_call may have a row that Release has to end
	abandoned sql.NullTime // the end of a lease that its holder has not renewed during Wait
}

// NewLease returns a lease that is not taken yet.
func NewLease(db *sql.DB, schema string, running *Running, e Event) *Lease {
	return &Lease{db: db, schema: schema, running: running, event: e, holder: uuid.NewString()}
}

// Record returns the record of one of the event's steps.
func (l *Lease) Record(step string) Record {
	return Record{Schema: l.schema, Consumer: l.event.Consumer, EventID: l.event.ID, Step: step, Aggregate: l.event.Aggregate}
}

// Holder names the lease's delivery for Record.Begin.
func (l *Lease) Holder() string { return l.holder }

// Answer says what follows Take.
type Answer string

// The answers of Take, as the function take_call spells them. The lease is taken only with Begun and Recorded.
const (
	Busy        Answer = "busy"         // another delivery has the lease, or the consumer is paused
	Changed     Answer = "changed"      // the event has been dealt with, or its key has become blocked
	Erased      Answer = "erased"       // the event must not be handled
	Expired     Answer = "expired"      // the step's outcome is unknown, and a try could outlast its idempotency key
	NotAdmitted Answer = "not admitted" // the step needs a call, which has to wait
	Begun       Answer = "begun"        // the step needs a call, and has begun
	Recorded    Answer = "recorded"     // the step has an outcome
)

// Take asks whether this delivery may make the step's call. If so, the same statement takes the lease and notes that the call has begun.
// If the step has a recorded outcome, Take takes the lease and returns that outcome. With admitted false, no call begins, and a step that
// needs one gets NotAdmitted. Call Release after any result, also after an error.
func (l *Lease) Take(ctx context.Context, step string, admitted bool) (answer Answer, outcome []byte, err error) {
	if !l.running.enter(l) {
		return Busy, nil, nil
	}
	e, record := l.event, l.Record(step)
	outcome, err = readCommitted(ctx, l.db, l.query(takeSQL), &answer,
		e.Consumer, e.ID, step, record.Key(), postgres.Nullable(e.Aggregate), l.holder, LeaseTime.Milliseconds(), l.abandoned,
		e.Claim, e.Deaths, e.Returned, e.Topic, columns.WaitKey(e.Key), e.DespitePause, e.Lifetime.maxUnknown(), admitted)
	l.stored = l.stored || err != nil || answer == Begun || answer == Recorded // an error can hide a commit
	return answer, outcome, record.failed("take the lease", err)
}

// Wait pauses at least once, and until no delivery has the lease or its holder has abandoned it. Call it between two tries of Take.
// Each try passes the crash guard, where a suspect stops all other handlers of its process.
func (l *Lease) Wait(ctx context.Context) error {
	other := watch{db: l.db, schema: l.schema, consumer: l.event.Consumer, eventID: l.event.ID}
	for {
		if err := backoff.Sleep(ctx, busyPause); err != nil {
			return err
		}
		if l.running.has(l.event.ID) {
			continue
		}
		if over, err := other.look(ctx); over || err != nil {
			l.abandoned = cmp.Or(other.abandoned, l.abandoned)
			return err
		}
	}
}

// watch follows the lease that another delivery has of an event.
type watch struct {
	db                        *sql.DB
	schema, consumer, eventID string

	runOut    int          // looks in a row that have found the lease run out
	abandoned sql.NullTime // the lease's end, after graceLooks of them
}

// look reports whether the holder has released or abandoned the lease. Call it once in busyPause.
func (w *watch) look(ctx context.Context) (over bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, postgres.SettleTimeout)
	defer cancel()
	var until time.Time
	var runOut bool
	switch err := postgres.QueryRow(ctx, w.db, postgres.Statement(heldSQL, w.schema), w.consumer, w.eventID).Scan(&until, &runOut); {
	case errors.Is(err, sql.ErrNoRows):
		return true, nil
	case err != nil:
		return false, failure.Infrastructure("wait for the lease of a call", err)
	case !runOut:
		w.runOut = 0
	case w.runOut < graceLooks:
		w.runOut++
	default:
		w.abandoned = sql.NullTime{Time: until, Valid: true}
	}
	return w.abandoned.Valid, nil
}

// Renew extends the lease, unless another delivery has taken it.
func (l *Lease) Renew(ctx context.Context) error {
	_, err := postgres.Exec(ctx, l.db, l.query(renewSQL), l.event.Consumer, l.event.ID, l.holder, LeaseTime.Milliseconds())
	return err
}

// Inherit says that an earlier delivery may have stored the event's times, which Release then deletes once the event no longer waits.
func (l *Lease) Inherit() { l.stored = true }

// Release ends the lease. It runs no statement if the lease was not taken.
func (l *Lease) Release(ctx context.Context) error {
	defer l.running.leave(l)
	if !l.stored {
		return nil
	}
	l.stored = false
	_, err := postgres.Exec(ctx, l.db, l.query(releaseSQL), l.event.Consumer, l.event.ID, l.holder, l.running.sweep())
	return err
}

func (l *Lease) query(template string) string { return postgres.Statement(template, l.schema) }
