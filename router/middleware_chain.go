package router

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/middleware"
)

// chain returns the middleware of a consumer as one. Watermill calls it when the handler starts, so it has every Observer.
func (r *Router) chain(c *consumer) message.HandlerMiddleware {
	return func(h message.HandlerFunc) message.HandlerFunc {
		r.mu.Lock()
		observers := r.observers
		r.mu.Unlock()
		for _, link := range slices.Backward(r.links(c, observed(c.config, observers))) {
			h = link(h)
		}
		return h
	}
}

// links lists the middleware from the outside in. Package middleware explains the order.
func (r *Router) links(c *consumer, config Config) []message.HandlerMiddleware {
	retry := config.Retry
	retry.OnRetried = both(retry.OnRetried, bindDetail(config.OnRetried, c.name))
	links := []message.HandlerMiddleware{
		middleware.Drain,
		nameEvent,
		middleware.Trace{Tracer: config.Tracer, Consumer: c.name, Logger: r.logger}.Middleware,
		middleware.DeadLetter{
			DB: r.db, Schema: config.Schema, Consumer: c.name, Publisher: r.outbox,
			Topic: config.DeadLetterTopic, MaxBytes: config.MaxMessageBytes, Logger: r.logger, Park: config.Park,
			MaxCrashes: config.MaxCrashes, OnDisposed: bindDetail(config.OnDisposed, c.name),
		}.Middleware,
		retry.Middleware,
		c.turns.middleware,
		r.outage.middleware,
		middleware.Timeout(config.HandlerTimeout),
		middleware.Recoverer,
		middleware.Dedup{
			DB: r.db, Schema: config.Schema, Consumer: c.name, Outbox: r.outbox, OutboxTopic: c.publishTopic,
			HandlerTimeout: config.HandlerTimeout, Batch: config.Batch, NoPrepare: config.NoPrepare, Isolation: config.Isolation,
			JoinTransactions: config.JoinTransactions, DeriveEventIDs: config.DeriveEventIDs, InheritTenant: config.InheritTenant,
			InheritCause: c.inheritCause, Logger: r.logger,
			OnApplied: bind(config.OnApplied, c.name), OnDuplicate: bind(config.OnDuplicate, c.name), OnMismatched: bind(config.OnMismatched, c.name),
		}.Middleware,
	}
	if r.mounted {
		links = slices.Insert(links, 0, middleware.IDFromUUID)
	}
	if c.debezium {
		links = slices.Insert(links, 0, middleware.IDFromDebezium)
	}
	return append(links, c.inner...)
}

// turns has one element for each attempt that a consumer is running. A nil value sets no limit.
type turns chan struct{}

// middleware belongs inside Retry, so that a pause takes no turn, and outside Timeout, so that waiting is not the handler's time.
func (t turns) middleware(h message.HandlerFunc) message.HandlerFunc {
	if t == nil {
		return h
	}
	return func(msg *message.Message) ([]*message.Message, error) {
		if err := t.take(msg.Context()); err != nil {
			return nil, err
		}
		defer t.give()
		return h(msg)
	}
}

// take waits for a turn. Call give afterwards, unless it fails.
func (t turns) take(ctx context.Context) error {
	if t == nil {
		return nil
	}
	select {
	case t <- struct{}{}:
		return nil
	case <-ctx.Done():
		return ctx.Err()
	case <-event.Stopping(ctx):
		return fmt.Errorf("router: the subscriber stops: %w", inbox.ErrInfrastructure)
	}
}

func (t turns) give() {
	if t != nil {
		<-t
	}
}

// Observer is told what becomes of the events of all consumers. Each method is called like the hook of Config with its name, and
// after it. metrics.ConsumerCollector is an Observer.
type Observer interface {
	Applied(consumer string, msg *message.Message)
	Duplicate(consumer string, msg *message.Message)
	Mismatched(consumer string, msg *message.Message)
	Retried(consumer string, msg *message.Message, class string)
	Disposed(consumer string, msg *message.Message, d inbox.Disposition)
}

// Observe adds an observer. Call it before Run.
func (r *Router) Observe(observer Observer) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case observer == nil:
		return prefixed(errors.New("the observer is nil"))
	case r.stopped:
		return prefixed(ErrClosed)
	case r.started:
		return prefixed(errors.New("it is running already: add metrics and other observers before Run"))
	}
	r.observers = append(r.observers, observer)
	return nil
}

// observed adds the observers to the hooks of config.
func observed(config Config, observers []Observer) Config {
	for _, o := range observers {
		config.OnApplied = both(config.OnApplied, o.Applied)
		config.OnDuplicate = both(config.OnDuplicate, o.Duplicate)
		config.OnMismatched = both(config.OnMismatched, o.Mismatched)
		config.OnRetried = bothWithDetail(config.OnRetried, o.Retried)
		config.OnDisposed = bothWithDetail(config.OnDisposed, o.Disposed)
	}
	return config
}

// both calls one hook after the other. Either may be nil.
func both[A, B any](first, second func(A, B)) func(A, B) {
	switch {
	case first == nil:
		return second
	case second == nil:
		return first
	}
	return func(a A, b B) {
		first(a, b)
		second(a, b)
	}
}

func bothWithDetail[D any](first, second func(string, *message.Message, D)) func(string, *message.Message, D) {
	if first == nil {
		return second
	}
	return func(consumer string, msg *message.Message, detail D) {
		first(consumer, msg, detail)
		second(consumer, msg, detail)
	}
}

// bind binds a hook of Config to one consumer.
func bind(hook func(string, *message.Message), consumer string) func(*message.Message) {
	if hook == nil {
		return nil
	}
	return func(msg *message.Message) { hook(consumer, msg) }
}

func bindDetail[D any](hook func(string, *message.Message, D), consumer string) func(*message.Message, D) {
	if hook == nil {
		return nil
	}
	return func(msg *message.Message, detail D) { hook(consumer, msg, detail) }
}
