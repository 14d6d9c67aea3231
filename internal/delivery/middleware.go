package delivery

// A pipeline's Middleware runs a Consumer for the messages of its Subscriptions. It stands among a team's own middleware, which may copy a
// message, or turn each error into an ack. This file has what Middleware needs beyond that Consumer.

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/process/outage"
)

var (
	errSecondChain = errors.New("the pipeline's Middleware contains Dedup and DeadLetter, and this handler has another one of them: " +
		"remove it from the router, and add it only to the handlers of other subscribers")
	errOuterDeadline = errors.New("a deadline in front of the pipeline's Middleware has ended the delivery, which counts as no attempt: " +
		"move Timeout after Middleware, or set HandlerTimeout instead")
)

// Middleware is the state that all handlers under one pipeline's Middleware share. It is safe for concurrent use.
type Middleware struct {
	closing <-chan struct{}
	logger  watermill.LoggerAdapter

	lostContexts outage.Log
	released     atomic.Bool // Hold has returned an error, so an ack may be that of a PoisonQueue

	mu   sync.Mutex
	held []string // the event_ids of the messages in Hold
	sent map[sentEvent]int
}

// NewMiddleware returns a Middleware that holds messages until closing is closed.
func NewMiddleware(closing <-chan struct{}, logger watermill.LoggerAdapter) *Middleware {
	return &Middleware{closing: closing, logger: logger, sent: map[sentEvent]int{}}
}

// SubscriptionOf returns the Subscription that has sent the message, or nil if none of this pipeline has.
func (m *Middleware) SubscriptionOf(msg *message.Message) *Subscription {
	if state := messageStateOf(msg.Context()); state != nil && state.subscription.middleware == m {
		return state.subscription
	}
	return nil
}

// Core puts the same Consumer around a user's handler as Consume puts around its routes. Serve must call it.
func (s *Subscription) Core(h message.HandlerFunc) message.HandlerFunc {
	core, invalid := NewConsumer(s.config, h, true)
	return asDelivered(func(msg *message.Message) error {
		if invalid != nil {
			return invalid
		}
		return core.run(msg)
	})
}

// Serve gives a message of the Subscription to its Chain, whose handler is next. It answers an error of the chain with a nack, because
// a Retry or PoisonQueue in front must not see it. report gets that error, unless a shutdown or a rebalance has caused it.
func (s *Subscription) Serve(msg *message.Message, chain, next message.HandlerFunc, report func(error)) ([]*message.Message, error) {
	GrowStack(false) // the router starts a goroutine for each message
	d := New(msg)
	state := messageStateOf(d.ctx)
	switch {
	case state.inTransaction():
		return next(msg) // Middleware was added twice
	case !state.underMiddleware.Load() && state.running.Load() > 0:
		return nil, state.refuse(&d, errSecondChain)
	}
	state.underMiddleware.Store(true)
	s.compared.Do(func() { s.compareNames(d.ctx, state.handler) })
	defer state.enterMiddleware()()
	if state.limitsByTime() {
		retryClock, end := s.settler.startRetryClock(d.ctx, s.config.Calls.Running)
		defer end()
		state.retryClock.Store(retryClock)
	}
	_, err := chain(msg)
	if err == nil {
		return nil, nil
	}
	if errors.Is(d.ctx.Err(), context.DeadlineExceeded) {
		report(fmt.Errorf("%w: %s", errOuterDeadline, Describe(err)))
	} else if !isStop(d.ctx, err) {
		report(err)
	}
	return nil, state.giveBack(&d, Describe(err))
}

// isUnderMiddleware reports whether the pipeline's Middleware has got the message. state may be nil.
func (state *messageState) isUnderMiddleware() bool {
	return state != nil && state.underMiddleware.Load()
}

// inTransaction reports whether the caller runs inside the transaction of the pipeline's Middleware.
func (state *messageState) inTransaction() bool {
	return state.underMiddleware.Load() && state.effects.Load() > 0
}

// limitsByTime reports whether a time limits the event's rounds, as for a call. state may be nil.
func (state *messageState) limitsByTime() bool {
	return state.isUnderMiddleware() && state.subscription.config.Calls.LimitByTime
}
