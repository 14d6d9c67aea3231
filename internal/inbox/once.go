package inbox

// This file has the heart of deduplication. One transaction inserts the event's row into the inbox table, and runs the handler's work,
// called the effect. If the row exists already, the event is a duplicate, and the effect does not run.
//
// An event that has failed can be parked: its row waits in the inbox for a later try, and blocks the later events of its key. To "take"
// an event is to insert its row or, if it is parked, to mark its row as done. once_transaction.go has the rest of the transaction.

import (
	"cmp"
	"context"
	"crypto/sha256"
	"database/sql"
	_ "embed"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/admission"
	cols "github.com/millrace-go/millrace/internal/consumer/columns"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// ErrPayloadMismatch means that the inbox knows the event_id with a different payload. The error is permanent.
var ErrPayloadMismatch = errors.New("another payload was handled under this event_id")

// ErrBlocked means that an event was not handled because an event with its record key is parked. Call Store.ParkBehind to let it wait.
// The error also wraps ErrInfrastructure, so code that does not check for ErrBlocked delivers the event again.
//
// An event without a key is normally never blocked. The exception is a refill, which copies missed events into the inbox. If a refill has
// copied events without a key, they block other events without a key until they are finished.
var ErrBlocked = errors.New("events of this key are parked")

var (
	//go:embed sql/mark.sql
	markSQL string
	//go:embed sql/duplicate.sql
	duplicateSQL string
)

// knownSQL says whether an event has a row, in any state.
const knownSQL = `select exists (select from {{schema}}.inbox where consumer = (select $1::text) and event_id = $2::text)`

// Once runs effect in the transaction that writes the event's inbox row. The event therefore takes effect once for its consumer, despite
// redeliveries, crashes and takeovers. If the inbox knows the event_id already, with the same or another payload, Once records the
// delivery and does not run effect. When a parked event takes effect, the same transaction makes the next event of its key due. Only one
// of an event and its corrections (Store.Correct) takes effect. The others are then duplicates.
//
// The effect's context carries the transaction (event.TxFromContext) and ends with ctx or at the time limit. An error, a panic or
// runtime.Goexit rolls the transaction back. Above read committed, Once runs the effect again after a serialization failure, up to ten
// times.
//
// The effect must neither commit nor roll back. If it commits, the event counts as handled, whatever the effect returns. If it runs the
// statement ROLLBACK, each of its later statements commits by itself. A retry would repeat those writes, so Once stores the event as a
// dead letter. Both cases are logged, and their errors are permanent.
//
// Once cannot detect every such mistake:
//   - If the effect runs ROLLBACK and BEGIN and returns nil, its later writes commit without the inbox row. Only reconciliation reports
//     this.
//   - If a ROLLBACK goes unnoticed, a retry can repeat the writes that followed it.
//   - A crash or an outage can hide that the effect has committed.
//
// Until ctx ends, Once waits for a connection and for any transaction that handles the same event. The effect's time limit starts after
// that wait. The commit is durable even if synchronous_commit is off.
//
// If the pool has a limit (SetMaxOpenConns), all Stores on it share its connections by these rules:
//   - Effects leave two connections free for other work. If the limit is 2 or 3, they leave only one.
//   - One more connection is kept for consumers that currently have none.
//   - Parked events use at most three quarters of the rest. In a tiny pool, they may still use two connections. Each consumer may
//     always use one for its parked events.
//
// An effect that uses the pool besides its transaction needs a second connection. If the effect times out while it waits for that
// connection, the Stores run fewer effects at once for a while. The timeout counts as a failed attempt only if effects were already
// limited to one at a time.
//
// The error wraps:
//   - ErrInfrastructure if the database failed, and also ErrOutcomeUnknown if COMMIT was not confirmed.
//   - ErrInfrastructure if the effect timed out because it started late: after a long wait, the deadline of ctx left it less than half
//     of its time limit. This timeout does not count as an attempt.
//   - ErrPayloadMismatch if the event_id is known with another payload.
//   - ErrBlocked if an event with the same record key is parked.
//   - The effect's own error otherwise, and also context.DeadlineExceeded if the effect timed out.
//
// An effect that returns nil after its context has ended is rolled back, because it may have hidden the error of a cancelled call. The
// error then wraps that of the context.
func (s *Store) Once(ctx context.Context, e Event, limits Limits, effect func(ctx context.Context, tx *sql.Tx) error) (Outcome, error) {
	if err := errors.Join(e.Validate(), limits.Validate()); err != nil {
		return 0, fmt.Errorf("inbox: %w", err)
	}
	limits.setDefaults()
	e, err := s.chooseID(ctx, e)
	if err != nil {
		return 0, err
	}
	// The consumer notes in ctx if it probably has no route for the event. The row is then inserted as a skip.
	e.presumedSkip = roster.PresumedIn(ctx, e.Consumer, e.ID)
	budget := limits.budgetLeft(ctx) // the time that the effect may take: HandlerTimeout, or less if ctx ends sooner
	for repeats := 0; ; repeats++ {
		outcome, err := s.attempt(ctx, e, limits, effect)
		if !s.isolation.shouldRepeat(err, repeats) {
			return outcome, err
		}
		tooLittleTime := limits.budgetLeft(ctx) < budget/2
		if tooLittleTime || !PauseBeforeRepeat(ctx, repeats) {
			return outcome, err
		}
	}
}

// attempt handles an event in one transaction of its own.
func (s *Store) attempt(ctx context.Context, e Event, limits Limits, effect func(ctx context.Context, tx *sql.Tx) error) (Outcome, error) {
	budget := limits.budgetLeft(ctx)
	if limits.IdleTimeout == 0 {
		// The value is rounded, because each distinct value needs its own prepared statement.
		limits.IdleTimeout = (budget + idleMargin).Round(time.Second)
	}
	// The transaction must outlive ctx to commit during a shutdown. Until the event is taken, ctx still cancels it, so a shutdown
	// never waits for a connection or a lock. After that, the transaction has its own time limit.
	t := soleTx{effectTx: effectTx{store: s, limits: limits}, event: &e, began: time.Now()}
	t.ctx, t.cancel = context.WithCancel(context.WithoutCancel(ctx))
	defer t.end()
	detach := context.AfterFunc(ctx, t.cancel)
	defer detach()
	if e.Replayed {
		t.worker = markOf(ctx, e) // the Subscriber's worker that has delivered the event, and may get the key's next one
	}
	t.prepareOpening(budget)
	terms := admission.Of(ctx, e.Consumer, e.ID) // they let begin notice that the consumer was paused or stopped meanwhile
	if err := t.begin(&e, terms); err != nil {
		return 0, err
	}
	taken, err := t.take(budget)
	if err != nil && e.idRefused(err) {
		return 0, event.Permanent(fmt.Errorf("inbox: the database's encoding cannot store the event_id: %w", err))
	}
	if err != nil {
		return 0, infrastructure("take event", err)
	}
	if !taken {
		return s.notTaken(t.ctx, t.tx, e)
	}
	needless, err := t.replaceOriginals()
	if err != nil {
		return 0, infrastructure("replace the original", err)
	}
	outcome := Applied
	if needless { // only the row commits
		outcome, effect = Duplicate, func(context.Context, *sql.Tx) error { return nil }
	}
	// The effect must not start if the transaction was cancelled meanwhile: by ctx, or because beginning it took too long.
	if !detach() || !t.begunInTime() {
		return 0, infrastructure("take event", cmp.Or(context.Cause(ctx), context.DeadlineExceeded))
	}
	if err := t.apply(ctx, budget, effect); err != nil {
		return 0, err
	}
	return outcome, nil
}

// Outcome is the result of a delivery. Acknowledge the message for every outcome except NotBlocked.
type Outcome int

const (
	// Applied means that this call's transaction committed.
	Applied Outcome = iota + 1
	// Duplicate means that another delivery has dealt with the event or is doing so. At most, this delivery was recorded.
	Duplicate
	// Parked means that the event will be attempted again later.
	Parked
	// Blocked means that the event waits behind others of its record key.
	Blocked
	// NotBlocked means that the event's key is free again. Handle the event.
	NotBlocked
)

// prepareOpening sets up the statement that takes the event, so that a pgx pool can send it together with BEGIN in one round trip.
//
// It does nothing with NoPrepare. It also does nothing for a new event that probably has no route, because soleTx.insert uses
// another statement for that event.
func (t *soleTx) prepareOpening(budget time.Duration) {
	insertsSkip := t.event.presumedSkip != nil && !t.event.Replayed
	if t.store.noPrepare || insertsSkip {
		return
	}
	o := &postgres.Opening{Context: t.ctx, Setup: []string{t.store.isolation.begin()}}
	t.opening = o
	if !t.event.Replayed {
		o.Statement, o.Args = t.store.SQL(markSQL), t.insertArgs(budget)
		return
	}
	// Set the timeouts beforehand: take.sql could wait for a lock before it has set them itself.
	o.Setup = append(o.Setup,
		"set local "+postgres.IdleSetting+" = '"+postgres.Milliseconds(t.limits.IdleTimeout)+"'",
		"set local lock_timeout = '"+postgres.Milliseconds(t.limits.LockTimeout)+"'")
	t.prepareTake(o, budget, nil) // nil: only a dead letter needs the hash of its payload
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
func (t *soleTx) insert(budget time.Duration) (inserted bool, err error) {
	var n int64
	s, o := t.store, t.opening
	switch {
	case t.event.presumedSkip != nil: // only the statement for batches can insert a row as a skip
		rows, err := s.insertAll(t.ctx, t.tx, []*Event{t.event}, t.limits, t.limits.effectLockMS(budget))
		return rows.count == 1, err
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

// chooseID chooses the id for a dead-letter record that was put back on its event's topic. Such a record has two ids: its own, and
// that of the original event. Normally the original event's id is used. But if the inbox already has a row for the record's own id,
// chooseID chooses that id, and the delivery counts as a duplicate.
func (s *Store) chooseID(ctx context.Context, e Event) (Event, error) {
	if e.Returned.RecordID == "" {
		return e, nil
	}
	ctx, cancel := context.WithTimeout(postgres.Bookkeeping(ctx), postgres.SettleTimeout)
	defer cancel()
	var known bool
	err := postgres.QueryRow(ctx, s.db, s.SQL(knownSQL), e.Consumer, e.Returned.RecordID).Scan(&known)
	if err != nil && !postgres.Unencodable(err) { // no row has an id that the database cannot encode
		return Event{}, infrastructure("look up returned record", err)
	}
	if known {
		e.ID, e.Returned = e.Returned.RecordID, Returned{}
	}
	return e, nil
}

// notTaken ends a delivery whose event could not be taken. There are three possible causes:
//   - The event is replayed, and has been finished or claimed again meanwhile. The delivery is a duplicate.
//   - The event comes from its topic, and has an inbox row already. The delivery is recorded as a duplicate.
//   - The event has no row, so a parked event must be blocking its key.
func (s *Store) notTaken(ctx context.Context, tx *sql.Tx, e Event) (Outcome, error) {
	if e.Replayed {
		return Duplicate, nil
	}
	same, err := s.recordDuplicate(ctx, tx, e)
	switch {
	case errors.Is(err, sql.ErrNoRows):
		// Rarely, the key is free, and retention has just deleted the event's row. The caller's ParkBehind then returns NotBlocked.
		return 0, infrastructure("take event", ErrBlocked)
	case err != nil:
		return 0, err
	}
	// Confirmed refuses a success if ctx has ended during COMMIT, because a synchronous standby may then lack the transaction.
	if err := postgres.Confirmed(ctx, tx.Commit()); err != nil {
		return 0, infrastructure("record duplicate", err)
	}
	if !same {
		return 0, event.Permanent(fmt.Errorf("inbox: %w", ErrPayloadMismatch))
	}
	return Duplicate, nil
}

// recordDuplicate records a delivery whose event has a row already, and reports whether the payloads match. The error wraps
// ErrOtherTopic if that row is another event's. Any other wraps ErrInfrastructure, and also sql.ErrNoRows if there is no row.
func (s *Store) recordDuplicate(ctx context.Context, tx *sql.Tx, e Event) (same bool, err error) {
	hash := sha256.Sum256(e.Payload)
	place := e.Coordinates()[:3] // topic, partition and offset
	args := slices.Concat([]any{e.Consumer, e.ID}, place, []any{hash[:]})
	var topic string
	err = tx.QueryRowContext(ctx, s.SQL(duplicateSQL), args...).Scan(&same, &topic)
	if err != nil {
		return false, infrastructure("record duplicate", err) // if retention has just deleted the row, the next delivery inserts it
	}
	if e.isOtherThan(ctx, topic) {
		return false, fmt.Errorf("inbox: %w", cols.ErrOtherTopic) // the error rolls the record back
	}
	s.reportOtherTopic(&e, topic)
	return same, nil
}

// isPerTopic reports whether the event's id is unique only within its topic. ctx is that of its delivery.
func (e *Event) isPerTopic(ctx context.Context) bool {
	return e.Delivery.Topic != "" && cols.IsPerTopic(ctx, e.ID)
}

// isOtherThan reports whether the row that has the event's id and this topic is another event's. duplicates_batch.sql has the same rule.
func (e *Event) isOtherThan(ctx context.Context, topic string) bool {
	return e.isPerTopic(ctx) && topic != "" && topic != e.Delivery.Topic
}

// reportOtherTopic logs an error if a duplicate arrives on another topic than the first event with its event_id. It logs once for each
// consumer and pair of topics.
func (s *Store) reportOtherTopic(e *Event, first string) {
	type topicPair struct{ schema, consumer, a, b string }
	second := e.Delivery.Topic
	if first == second || first == "" || second == "" {
		return
	}
	pair := topicPair{s.schema, e.Consumer, min(first, second), max(first, second)}
	if _, logged := postgres.StateOf(s.db).Notes.LoadOrStore(pair, true); !logged {
		s.logger.Error("Two topics share an inbox row", fmt.Errorf("the topics %q and %q have the same event_id, so only the first message takes effect: "+
			"if both must, give each message its own event_id, or each topic its own consumer", first, second), e.logFields())
	}
}
