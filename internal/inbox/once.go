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
	"github.com/millrace-go/millrace/internal/database/postgres"
)

//go:embed sql/duplicate.sql
var duplicateSQL string

// knownSQL says whether an event has a row, in any state.
const knownSQL = `select exists (select from {{schema}}.inbox where consumer = (select $1::text) and event_id = $2::text)`

// Once runs effect in the transaction that writes the event's inbox row, so the event takes effect once for its consumer. If the row
// exists already, Once records the delivery and does not run effect. Above read committed, it repeats the transaction after a
// serialization failure. The public package's Store.Once states the whole contract, with all errors.
func (s *Store) Once(ctx context.Context, e Event, limits Limits, effect func(ctx context.Context, tx *sql.Tx) error) (Outcome, error) {
	if err := errors.Join(e.Validate(), limits.Validate()); err != nil {
		return 0, fmt.Errorf("inbox: %w", err)
	}
	limits.setDefaults()
	e, err := s.chooseID(ctx, e)
	if err != nil {
		return 0, err
	}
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
	t := soleTx{store: s, limits: limits, event: &e, began: time.Now()}
	t.ctx, t.cancel = context.WithCancel(context.WithoutCancel(ctx))
	defer t.end()
	detach := context.AfterFunc(ctx, t.cancel)
	defer detach()
	if e.Replayed {
		t.stored.worker = markOf(ctx, e) // the Subscriber's worker that has delivered the event, and may get the key's next one
	}
	opening := t.prepareOpening(budget)
	if err := t.begin(&e, e.Terms, opening); err != nil {
		return 0, err
	}
	taken, err := t.take(opening, budget)
	if err != nil && e.idRefused(err) {
		return 0, event.Permanent(fmt.Errorf("inbox: the database's encoding cannot store the event_id: %w", err))
	}
	if err != nil {
		return 0, infrastructure("take event", err)
	}
	if !taken {
		return s.notTaken(t.ctx, t.tx, e)
	}
	needless, err := s.replaceOriginals(t.ctx, t.tx, &e)
	if err != nil {
		return 0, err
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
		e.Terms = admission.Terms{} // they were set for the original event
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
// ErrOtherTopic if that row is another event's, and ErrPassedOn if it may be. Any other wraps ErrInfrastructure, and also sql.ErrNoRows if
// there is no row.
func (s *Store) recordDuplicate(ctx context.Context, tx *sql.Tx, e Event) (same bool, err error) {
	hash := sha256.Sum256(e.Payload)
	place := e.Coordinates()[:3] // topic, partition and offset
	args := slices.Concat([]any{e.Consumer, e.ID}, place, []any{hash[:]})
	var topic string
	err = tx.QueryRowContext(ctx, s.SQL(duplicateSQL), args...).Scan(&same, &topic)
	if err != nil {
		return false, infrastructure("record duplicate", err) // if retention has just deleted the row, the next delivery inserts it
	}
	if e.isOtherThan(topic) {
		return false, fmt.Errorf("inbox: %w", ErrOtherTopic) // the error rolls the record back
	}
	if !same {
		s.reportOtherTopic(&e, topic)
		return false, nil
	}
	return true, s.checkDuplicate(ctx, &e, topic)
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
