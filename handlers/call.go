package handlers

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/consumer/external"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/handlerrun"
)

var errCallNeedsConsume = errors.New("a Call route works only in Consume: pass the Route itself, or use External in a chain of your own")

// Call returns the route that calls another system for each event of a type. It holds no transaction or connection during the call.
//
// call gets the payload and an idempotency key, which is the same in each try and equals that of External.Do for the same step. Never
// rename the step. Once the result is recorded, call does not run again for the event. After a crash or a freeze before that, only the
// key prevents a second effect, so the other system must honour it. call has HandlerTimeout, and its context has no transaction. A
// rebalance or an outage of the database does not cancel it, but a shutdown does after CloseTimeout.
//
// then gets the recorded result in the event's transaction, which commits once. Like any handler, it can publish, schedule and cancel
// with its context. It may be nil.
//
// A result is stored as JSON, a protobuf message in its binary format, and a []byte as it is. A struct{} stores nothing. If a stored
// result does not decode for then, the event becomes a dead letter. Consume logs an error if JSON cannot keep all of R, such as an
// unexported field. Without then, any R is fine.
//
// After an error of call or then, the event is parked, and later events of its key wait. It is tried again with backoff for a day, and
// then becomes a dead letter. A replay gets another day. ConsumerConfig.Park can replace the day, and its IdempotencyKeyLifetime can end
// the tries sooner. Mark an error with event.Permanent, event.RetryAfter or Refused to say more, or use SendHTTP. If calls keep failing, a
// circuit breaker slows them: see ConsumerConfig.NoCircuitBreaker.
//
// The consumer's middleware runs twice: in a transaction that rolls back before the call, and around then. call sees the payload and the
// context's values of the first run, but not its deadline. Middleware never sees an error of call. These events join no batch.
func Call[T, R any](
	e Event[T], step string,
	call func(ctx context.Context, key string, value T) (R, error),
	then func(ctx context.Context, tx *sql.Tx, value T, result R) error,
) Route {
	route := delivery.DeclarationOf(e.On(func(ctx context.Context, tx *sql.Tx, value T) error {
		v := handlerrun.From(ctx)
		if v == nil {
			return fmt.Errorf("handlers: %w: %w", inbox.ErrInfrastructure, errCallNeedsConsume)
		}
		request := handlerrun.Request{Step: step, Values: ctx}
		msg, _ := MessageFromContext(ctx)
		seen := msg.Copy() // the end of the transaction undoes what middleware has done to the message
		request.Call = func(ctx context.Context, key string) ([]byte, error) {
			seen.SetContext(ctx)
			result, err := call(context.WithValue(ctx, messageKey{}, seen), key, value)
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
	route.Calls, route.Invalid = true, errors.Join(route.Invalid, validateStep(step))
	if then != nil {
		route.Doubtful = checkResult[R](step)
	}
	if call == nil {
		route.Own = nil
	}
	return declare(e.Topic, e.Type, route)
}

// Refused marks the error of a call that the other system has certainly not carried out, as after HTTP 429. It works in Call and in
// External.Do. The try then does not show in "millrace calls list". If an earlier try has an unknown outcome, the call stays listed.
//
// Refused does not decide whether the call is tried again: combine it with event.RetryAfter or event.Permanent, in any order. In Call,
// the wait of a refusal extends the event's day of retries, to at most a week. Refused returns nil if err is nil.
func Refused(err error) error {
	if err == nil {
		return nil
	}
	return &external.Refusal{Err: err}
}
