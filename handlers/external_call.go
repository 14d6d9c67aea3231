package handlers

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"time"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/consumer/external"
	"github.com/millrace-go/millrace/internal/consumer/failure"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/database/nesting"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/handlerrun"
)

// External makes a call outside the database, such as a payment or an email, from inside a handler, and records the outcome. A handler
// that runs again gets the recorded outcome and does not repeat the call. The handler's transaction stays open meanwhile. Under Consume,
// the route [Call] makes one call for each event without holding a transaction.
//
// If the process crashes between the call and the record, the next attempt calls again with the same idempotency key. The other
// system must honour that key, or the call can take effect twice. Millrace cannot prevent this. If the event ends without a
// recorded outcome, the call shows in "millrace calls list", the metrics and the console, and an operator can record the outcome.
//
// Give DB its own pool, or a pool with two connections for each concurrent handler. The records must survive a rollback of the
// handler's transaction, so Do briefly needs a second connection. With too few connections, handlers wait for each other until
// they time out. Your pipeline's DB works if its pool has a limit, as with pipeline.Open, because handlers leave two connections free.
type External struct {
	// DB is the database of the inbox; required.
	DB *sql.DB
	// Schema is the schema of the inbox. In a handler with a transaction, the default is that consumer's schema. Elsewhere it is "millrace".
	Schema string
	// Consumer names the consumer that makes the call. Default: the consumer whose handler the context comes from. Set it only outside
	// a handler. If a handler sets the name of another consumer, Do uses this name, but logs an error, because both consumers would
	// share one call for each event.
	Consumer string
	// EventID names the event that causes the call. Default: the event that the context's handler is handling.
	EventID string
	// IdempotencyKeyLifetime is how long the other system remembers an idempotency key, at least a second. Default: 23h50m.
	IdempotencyKeyLifetime time.Duration
}

// Validate names every bad field.
func (x External) Validate() error {
	errs := []error{inbox.Config{Schema: x.Schema}.Validate()}
	if x.Consumer != "" {
		errs = append(errs, roster.ValidateConsumer(x.Consumer))
	}
	if x.DB == nil {
		errs = append(errs, errors.New("DB is missing"))
	}
	if x.EventID != "" {
		errs = append(errs, naming.ValidateID(x.EventID))
	}
	if lifetime := x.IdempotencyKeyLifetime; lifetime != 0 && lifetime < time.Second {
		errs = append(errs, fmt.Errorf("IdempotencyKeyLifetime: %s is too short: use at least 1s", lifetime))
	}
	return errors.Join(errs...)
}

// Do returns the recorded outcome of this event's step. If there is none, Do runs call and records its outcome. step names the
// call within the handler; never rename it. key is a UUID that is the same in every attempt, and differs for each consumer, event
// and step. After call returns, Do takes up to 10 s to record the outcome, even if ctx has ended.
//
// If the other system refuses the call permanently, return the refusal as an outcome, so the next attempt finds it. An error of call is
// returned unchanged and not recorded, so the next attempt calls again. Mark it with Refused if the other system has certainly not
// carried out the request.
//
// An error of call uses up an attempt, even if the other system is down, and the event is parked. Or wrap the error in
// inbox.ErrInfrastructure: the event is then delivered again until the system is back, and its partition waits. Database and
// configuration errors always match inbox.ErrInfrastructure.
//
// After a try whose outcome is unknown, Do repeats the call only within IdempotencyKeyLifetime, because the other system would take a
// later try for a new request. That time also runs while the consumer is paused or stopped. Afterwards, Do returns a permanent error,
// until an operator records the outcome. A replay of the event's dead letter starts the time again.
//
// Under Dedup, only one attempt of an event runs Do at a time. Attempts can still overlap after a process was frozen. They all return
// the outcome that was recorded first.
//
// If a [Call] route in another process is running the same step for the event, Do waits for its outcome. When half the time until the
// deadline of ctx has passed, Do gives up with inbox.ErrInfrastructure, which does not count as a failed attempt.
func (x External) Do(ctx context.Context, step string, call func(ctx context.Context, key string) (outcome []byte, err error)) ([]byte, error) {
	x.identify(ctx)
	x.takeDefaults(ctx)
	if err := x.check(step); err != nil {
		return nil, err
	}
	if err := ctx.Err(); err != nil { // the handler timed out, which is not an outage
		return nil, fmt.Errorf("handlers: external effect %s: %w", step, err)
	}
	record := external.Record{Schema: cmp.Or(x.Schema, postgres.DefaultSchema), Consumer: x.Consumer, EventID: x.EventID, Step: step}
	record.Aggregate = x.aggregate(ctx)
	delivery.NoteStep(ctx, step)
	lifetime, err := x.lifetime(ctx, record)
	if err != nil {
		return nil, err
	}
	done, outcome, err := record.Begin(ctx, x.DB, lifetime, handlerrun.From(ctx).LeaseHolder())
	if err != nil || done {
		return outcome, err
	}
	outcome, err = call(ctx, record.Key())
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), postgres.SettleTimeout)
	defer cancel()
	if err != nil {
		return nil, record.Fail(ctx, x.DB, err)
	}
	recorded, err := record.End(ctx, x.DB, outcome)
	if errors.Is(err, external.ErrErased) { // the caller has the event's content anyway, and only the table must not keep it
		return outcome, nil
	}
	return recorded, err
}

// lifetime returns the limit for a repeat of the record's call. A try can last until the deadline of ctx.
func (x External) lifetime(ctx context.Context, record external.Record) (external.Lifetime, error) {
	lifetime := external.Lifetime{Key: cmp.Or(x.IdempotencyKeyLifetime, external.DefaultKeyLifetime)}
	if deadline, ok := ctx.Deadline(); ok {
		lifetime.Try = min(time.Until(deadline), lifetime.Key/2)
	}
	if row, ok := inbox.ReplayedFromContext(ctx); ok && row.Deaths > 0 {
		return record.AfterReplay(ctx, x.DB, external.Event{Consumer: row.Consumer, ID: row.EventID, Deaths: row.Deaths, Lifetime: lifetime})
	}
	return lifetime, nil
}

// identify sets the default EventID. A replay uses the id of its inbox row, which can differ from the message's event_id.
func (x *External) identify(ctx context.Context) {
	if x.EventID != "" {
		return
	}
	if replayed, ok := inbox.ReplayedFromContext(ctx); ok {
		x.EventID = replayed.EventID
	} else if msg, ok := MessageFromContext(ctx); ok {
		x.EventID = msg.Metadata[event.IDKey]
	} else if scope := nesting.HandlerOf(ctx); scope != nil {
		x.EventID = scope.Handler.EventID
	}
}

// aggregate returns the hash of the event's aggregate, or nil if the context's handler is not handling that event.
func (x External) aggregate(ctx context.Context) []byte {
	if scope := nesting.HandlerOf(ctx); scope != nil && scope.Handler.EventID == x.EventID {
		return external.AggregateOf(scope.Handler.Metadata)
	}
	return nil
}

// takeDefaults fills an empty Consumer and Schema from the running handler. It keeps a Consumer that differs from the handler's, because
// a change would change the keys of calls that have begun.
func (x *External) takeDefaults(ctx context.Context) {
	scope := nesting.HandlerOf(ctx)
	if scope == nil {
		return
	}
	x.Consumer, x.Schema = cmp.Or(x.Consumer, scope.Handler.Consumer), cmp.Or(x.Schema, scope.Handler.Schema)
	if x.Consumer != scope.Handler.Consumer {
		nesting.ReportName(scope, x.Consumer)
	}
}

// check refuses a call that cannot be recorded. A bad id or step may concern only this event, so it must not stop the others for ever.
func (x External) check(step string) error {
	ofEvent := errors.Join(naming.ValidateID(x.EventID), validateStep(step))
	if x.EventID == "" {
		ofEvent = fmt.Errorf("the context names no event: pass on the context of a handler that has its transaction, or set EventID: %w", ofEvent)
	}
	x.EventID = ""
	err := errors.Join(x.Validate(), ofEvent)
	if x.Consumer == "" {
		err = errors.Join(err, fmt.Errorf("pass on the context of a handler, or set Consumer: %w", roster.ValidateConsumer("")))
	}
	if err == nil {
		return nil
	}
	err = fmt.Errorf("handlers: external effect: %w: %w", inbox.ErrInfrastructure, err)
	if ofEvent != nil {
		return failure.Doubt.Explain(err)
	}
	return err
}

func validateStep(step string) error {
	if roster.ValidateConsumer(step) != nil { // the same rules
		return fmt.Errorf("step %q is not 1 to %d bytes of UTF-8 without control characters", step, roster.MaxConsumerLength)
	}
	return nil
}
