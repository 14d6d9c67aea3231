package transactional

// This file is the inside of a pipeline's Middleware, which users add to their own Watermill router. For each message that a
// Subscription has sent to this router, the middleware calls Serve. Serve runs a delivery.Consumer, which deduplicates, retries and stores
// failed events.
//
// The user's other middleware can interfere: it may turn an error into an ack, as PoisonQueue does. So Serve returns no error.
// It answers the core's errors with a nack, so that a PoisonQueue in front cannot take the event.

import (
	"context"
	"errors"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/lostcontext"
)

var (
	// ErrSecondChain means that a handler has both the pipeline's Middleware and a Dedup or DeadLetter.
	ErrSecondChain = errors.New("the pipeline's Middleware contains Dedup and DeadLetter, and this handler has another one of them: " +
		"remove it from the router, and add it only to the handlers of other subscribers")
	errOuterDeadline = errors.New("a deadline in front of the pipeline's Middleware has ended the delivery, which counts as no attempt: " +
		"move Timeout after Middleware, or set HandlerTimeout instead")
)

// rules returns how a consumer on a user's router settles its events.
func rules() delivery.Rules {
	return delivery.Rules{LogsEachParking: true, DayEndsWaits: true} // Watermill would log each failure too
}

// SubscriptionOf returns the Subscription that has sent the message, or nil if it is none of the pipeline with that Tracker.
func SubscriptionOf(msg *message.Message, lost *lostcontext.Tracker) *Subscription {
	if state := stateOf(msg.Context()); state != nil && state.subscription.lost == lost {
		return state.subscription
	}
	return nil
}

// Core is the middleware in Subscription.Chain that runs a delivery.Consumer around the user's handler h. It works only when called
// through Serve. If the consumer's settings are invalid, each message fails with that error.
func (s *Subscription) Core(h message.HandlerFunc) message.HandlerFunc {
	config := s.config
	config.NeedsReturnThrough = true
	config.Rules = rules()
	const mayHaveMiddleware = true // h includes the router's middleware that was added after this one
	core, invalid := delivery.NewConsumer(config, h, mayHaveMiddleware)
	return func(msg *message.Message) ([]*message.Message, error) {
		if invalid != nil {
			return nil, invalid
		}
		state := stateOf(msg.Context())
		original := state.changes.undo(msg, state.handover.Delivered)
		d := delivery.New(original)
		d.Way, d.Carried = state, state.carried
		err := core.Run(&d)
		s.mayCarry.Store(!core.IsBehindDeduplicator(&d))
		state.verdict.noteRecorded(d.IsSettled())
		passOnPoisonMark(original, msg)
		return nil, err
	}
}

// Serve handles one message of the Subscription. The parameter next is the user's handler. The parameter chain is the same
// handler, wrapped in Subscription.Chain.
//
// If chain fails, the event must be delivered again. Serve then nacks the message and does not return the error, because an outer Retry
// or PoisonQueue would act on a returned error. Serve passes the error to report, unless a shutdown or a rebalance has caused the error.
func (s *Subscription) Serve(msg *message.Message, chain, next message.HandlerFunc, report func(error)) ([]*message.Message, error) {
	delivery.GrowStack(false) // the router starts a goroutine for each message
	d := delivery.New(msg)
	state := stateOf(d.Context())
	if state.inTransaction() { // Middleware was added twice
		return next(msg)
	}
	if !state.beginServing() {
		return nil, state.refuse(&d, ErrSecondChain)
	}
	// Before the first event, warn if the consumer's inbox rows are under the handler's name, where no duplicate would be found.
	s.compared.Do(func() { s.compareNames(d.Context()) })
	state.enter()
	defer state.leave()
	_, err := chain(msg)
	if err == nil {
		return nil, nil
	}
	if errors.Is(d.Context().Err(), context.DeadlineExceeded) {
		report(fmt.Errorf("%w: %s", errOuterDeadline, delivery.Describe(err)))
	} else if !delivery.IsStop(d.Context(), err) {
		report(err)
	}
	return nil, state.redeliver(&d, delivery.Describe(err))
}
