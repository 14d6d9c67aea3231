package handlers

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/consumer/external"
	"github.com/millrace-go/millrace/internal/delivery/handlerrun"
	"github.com/millrace-go/millrace/internal/delivery/route"
)

var errCallNeedsConsume = errors.New("a Call route works only in Consume: pass the Route itself, or use External in a chain of your own")

// Call returns the route that calls another system for each event of a type. It holds no transaction or connection during the call.
//
// The function "call" makes the request. It gets the payload and an idempotency key, which is the same in each try. The key is derived
// from the consumer, the event and step, which is your name for this call, so never rename the step. External.Do uses the same key for
// the same step.
//
// Once its result is recorded, call does not run again for the event. If the process crashes or freezes before the result is recorded,
// call runs again. So the other system must use the key to recognise the repeated request.
//
// HandlerTimeout limits call, and its context has no transaction. A rebalance or a database outage does not cancel the context. A
// shutdown cancels it after CloseTimeout.
//
// The function "then" runs after a successful call. It gets the recorded result in the event's transaction, which commits once. Like any
// handler, it can publish, schedule and cancel with its context. It may be nil.
//
// A result is stored as JSON, a protobuf message in its binary format, and a []byte as it is. A struct{} stores nothing. If a stored
// result cannot be decoded into R for the function "then", the event becomes a dead letter. Consume refuses the route if JSON would lose a
// part of R, such as an unexported field. If "then" is nil, R may be any type.
//
// If either function returns an error, the event is parked, and later events of its key wait. It is tried again with backoff for a day,
// and then becomes a dead letter. A replayed dead letter is tried for another day. To change these limits, set Park in ConsumerConfig.
// Its IdempotencyKeyLifetime can also end the tries sooner.
//
// To say how an error should be treated, mark it with event.Permanent, event.RetryAfter or [Refused]. [SendHTTP] does so for HTTP. If
// calls keep failing, a circuit breaker slows them: see ConsumerConfig.NoCircuitBreaker.
//
// The consumer's middleware runs twice for each event. The first run happens before the call, in a transaction that rolls back. The
// call gets the payload and the context's values from this run, but not its deadline. The second run wraps the function "then".
// Middleware never sees an error of the call. Events of a Call route never share a transaction, even with Batch.
func Call[T, R any](
	e Event[T], step string,
	call func(ctx context.Context, key string, value T) (R, error),
	then func(ctx context.Context, tx *sql.Tx, value T, result R) error,
) Route {
	declaration := route.DeclarationOf(e.On(func(ctx context.Context, tx *sql.Tx, value T) error {
		v := handlerrun.From(ctx)
		if v == nil {
			return fmt.Errorf("handlers: %w: %w", inbox.ErrInfrastructure, errCallNeedsConsume)
		}
		request := handlerrun.Request{Step: step, Values: ctx}
		msg, _ := MessageFromContext(ctx)
		seen := msg.Copy() // the end of the transaction undoes what middleware has done to the message
		request.Call = func(ctx context.Context, key string) ([]byte, error) {
			seen.SetContext(ctx)
			result, err := call(withMessage(ctx, seen), key, value)
			if err != nil {
				return nil, err
			}
			outcome, err := encodeResult(step, result)
			if err != nil && then != nil {
				return nil, err
			}
			return outcome, nil
		}
		return v.Call(request, func(outcome []byte) error {
			if then == nil {
				return nil
			}
			result, err := decodeResult[R](step, outcome)
			if err != nil {
				return err
			}
			return then(ctx, tx, value, result)
		})
	}))
	declaration.Calls, declaration.Invalid = true, errors.Join(declaration.Invalid, validateStep(step))
	if then != nil {
		declaration.Invalid = errors.Join(declaration.Invalid, checkResult[R](step))
	}
	if call == nil {
		declaration.Own = nil
	}
	return declare(e.Topic, e.Type, declaration)
}

// Refused marks the error of a call that the other system has certainly not carried out, as after HTTP 429. It works in Call and in
// External.Do. The command "millrace calls list" shows calls whose outcome is unknown, so it omits a refused try. It still lists the
// call if the outcome of an earlier try is unknown.
//
// Refused does not decide whether the call is tried again: combine it with event.RetryAfter or event.Permanent, in any order. Call
// normally retries an event for a day. The time spent waiting after a refusal is added to this day, up to a week in total. Refused
// returns nil if err is nil.
func Refused(err error) error {
	if err == nil {
		return nil
	}
	return &external.Refusal{Err: err}
}
