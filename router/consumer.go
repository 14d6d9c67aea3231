package router

import (
	"errors"
	"fmt"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/hiding"
	"github.com/millrace-go/millrace/middleware"
)

// claimMargin is how long the claim on a parked event outlasts the longest possible run of its handler.
const claimMargin = 30 * time.Second

// Handle adds a consumer whose handler takes effect once for each event of the topic. The handler must write through the
// transaction in the message's context. Call Handle before Run.
//
// Never rename a consumer: its name identifies its subscription and is part of the inbox key. The inner middleware wraps the handler in
// each attempt. It runs inside Dedup, and therefore in the transaction.
func (r *Router) Handle(consumer, topic string, handler message.NoPublishHandlerFunc, inner ...message.HandlerMiddleware) error {
	var withEvents message.HandlerFunc
	if handler != nil {
		withEvents = func(msg *message.Message) ([]*message.Message, error) { return nil, handler(msg) }
	}
	return prefixed(r.add(consumer, topic, "", withEvents, inner))
}

// HandleWithEvents works like Handle, for a handler that returns events. They are written to the outbox for publishTopic, in the
// handler's transaction. A returned event without a partition key or an aggregate gets the key of the handled event.
func (r *Router) HandleWithEvents(consumer, topic, publishTopic string, handler message.HandlerFunc, inner ...message.HandlerMiddleware) error {
	if err := event.ValidateTopic(publishTopic); err != nil {
		return prefixed(fmt.Errorf("consumer %s: publish topic: %w", consumer, err))
	}
	return prefixed(r.add(consumer, topic, publishTopic, handler, inner))
}

func (r *Router) add(consumer, topic, publishTopic string, handler message.HandlerFunc, inner []message.HandlerMiddleware) error {
	if err := errors.Join(inbox.ValidateConsumer(consumer), event.ValidateTopic(topic)); err != nil {
		return err
	}
	if handler == nil {
		return fmt.Errorf("consumer %q: the handler is nil", consumer)
	}
	for i, m := range inner {
		if m == nil {
			return fmt.Errorf("consumer %q: middleware %d of its own is nil", consumer, i+1)
		}
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case r.stopped:
		return ErrClosed
	case r.started:
		return fmt.Errorf("consumer %q was added after Run: add consumers first", consumer)
	case r.config.SubscriberConstructor == nil:
		return fmt.Errorf("consumer %q has no subscriber: set Config.SubscriberConstructor", consumer)
	}
	replay := consumer + ".replay"
	for _, name := range []string{consumer, replay} {
		if _, taken := r.router.Handlers()[name]; taken {
			return fmt.Errorf("consumer %q: a handler %q is there already, and inbox rows would be shared: give each topic a consumer of its own", consumer, name)
		}
	}
	replays, err := inbox.NewSubscriber(r.db, inbox.SubscriberConfig{
		Schema: r.config.Schema, Consumer: consumer, PollInterval: r.config.ReplayInterval, CloseTimeout: r.config.CloseTimeout,
		ClaimTime: r.config.Retry.MaxTime(r.config.HandlerTimeout) + claimMargin, OnUnreadable: r.outage.notice,
	}, r.logger)
	if err != nil {
		return fmt.Errorf("consumer %s: %w", consumer, err)
	}
	subscriber, err := r.config.SubscriberConstructor(consumer, topic)
	if err == nil && subscriber == nil {
		err = errors.New("SubscriberConstructor returned nil")
	}
	if err != nil {
		return errors.Join(fmt.Errorf("consumer %s: %w", consumer, err), replays.Close())
	}
	r.sources = append(r.sources, subscriber, replays)
	if err := hiding.Check(inner...); err != nil {
		r.logger.Error(hiding.Warning, fmt.Errorf("%w: %w", middleware.ErrOrder, err), watermill.LogFields{"consumer": consumer})
	}
	inner = hiding.Watch(inner, func(msg *message.Message, finding error) {
		r.logger.Error(hiding.Warning, finding, middleware.LogFields(msg))
	})
	handle := func(name string, source message.Subscriber) *message.Handler {
		h := r.router.AddHandler(name, topic, source, publishTopic, keepOpen{r.outbox}, handler)
		h.AddMiddleware(r.chain(consumer, publishTopic, inner)...)
		return h
	}
	r.subscriptions = append(r.subscriptions, subscription{consumer, subscriber, handle(consumer, subscriber)})
	handle(replay, replays)
	return nil
}

// chain returns the middleware of a consumer. Package middleware explains the order.
func (r *Router) chain(consumer, publishTopic string, inner []message.HandlerMiddleware) []message.HandlerMiddleware {
	chain := []message.HandlerMiddleware{
		middleware.Drain,
		nameEvent,
		middleware.Trace{Tracer: r.config.Tracer, Consumer: consumer, Logger: r.logger}.Middleware,
		middleware.DeadLetter{
			DB: r.db, Schema: r.config.Schema, Consumer: consumer, Publisher: r.outbox,
			Topic: r.config.DeadLetterTopic, MaxBytes: r.config.MaxMessageBytes, Logger: r.logger, Park: r.config.Park,
			MaxCrashes: r.config.MaxCrashes, OnDisposed: r.onDisposed(consumer),
		}.Middleware,
		r.retry(consumer).Middleware,
		r.outage.middleware,
		middleware.Timeout(r.config.HandlerTimeout),
		middleware.Recoverer,
		middleware.Dedup{
			DB: r.db, Schema: r.config.Schema, Consumer: consumer, Outbox: r.outbox, OutboxTopic: publishTopic,
			HandlerTimeout: r.config.HandlerTimeout, Batch: r.config.Batch, NoPrepare: r.config.NoPrepare,
			DeriveEventIDs: r.config.DeriveEventIDs, InheritTenant: r.config.InheritTenant,
			Isolation: r.config.Isolation,
			OnApplied: hook(r.config.OnApplied, consumer), OnDuplicate: hook(r.config.OnDuplicate, consumer),
			OnMismatched: hook(r.config.OnMismatched, consumer), Logger: r.logger, JoinTransactions: r.config.JoinTransactions,
		}.Middleware,
	}
	return append(chain, inner...)
}

// hook binds a hook of Config to one consumer.
func hook(hook func(string, *message.Message), consumer string) func(*message.Message) {
	if hook == nil {
		return nil
	}
	return func(msg *message.Message) { hook(consumer, msg) }
}

func (r *Router) onDisposed(consumer string) func(*message.Message, inbox.Disposition) {
	if r.config.OnDisposed == nil {
		return nil
	}
	return func(msg *message.Message, d inbox.Disposition) { r.config.OnDisposed(consumer, msg, d) }
}

func (r *Router) retry(consumer string) middleware.Retry {
	retry, before := r.config.Retry, r.config.Retry.OnRetried
	if r.config.OnRetried != nil {
		retry.OnRetried = func(msg *message.Message, class string) {
			if before != nil {
				before(msg, class)
			}
			r.config.OnRetried(consumer, msg, class)
		}
	}
	return retry
}

// keepOpen ignores Close. The router closes a handler's publisher when the handler ends, but all handlers share this one.
type keepOpen struct{ message.Publisher }

func (keepOpen) Close() error { return nil }
