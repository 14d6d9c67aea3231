package router

import (
	"errors"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/delivery"
)

// Observer is told what becomes of the events of all consumers. Each method is called like the hook of Config with its name, and
// after it. metrics.ConsumerCollector is an Observer.
type Observer interface {
	Applied(consumer string, msg *message.Message)
	Duplicate(consumer string, msg *message.Message)
	Mismatched(consumer string, msg *message.Message)
	Retried(consumer string, msg *message.Message, class string)
	Disposed(consumer string, msg *message.Message, d inbox.Disposition)
}

// Observe adds an observer. Call it before Run, and before you run a router that uses Subscriber.
func (r *Router) Observe(observer Observer) error {
	r.mu.Lock()
	defer r.mu.Unlock()
	switch {
	case observer == nil:
		return prefixed(errors.New("the observer is nil"))
	case r.stopped:
		return prefixed(ErrClosed)
	case r.started, r.hasUserSubscriptions():
		return prefixed(errors.New("it is running already: add metrics and other observers before Run"))
	}
	r.observers = append(r.observers, observer)
	r.monitor.ShowTo(observer)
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

// limited gives the user's hooks in config their time limit. Observers only count, so they need none.
func limited(config Config, limit delivery.HookLimit) Config {
	for _, field := range []*func(string, *message.Message){&config.OnApplied, &config.OnDuplicate, &config.OnMismatched} {
		if hook := *field; hook != nil {
			*field = func(consumer string, msg *message.Message) { limit.Run(msg, func() { hook(consumer, msg) }) }
		}
	}
	config.OnRetried, config.OnDisposed = limitedWithDetail(config.OnRetried, limit), limitedWithDetail(config.OnDisposed, limit)
	if hook := config.Retry.OnRetried; hook != nil {
		config.Retry.OnRetried = func(msg *message.Message, class string) { limit.Run(msg, func() { hook(msg, class) }) }
	}
	return config
}

func limitedWithDetail[D any](hook func(string, *message.Message, D), limit delivery.HookLimit) func(string, *message.Message, D) {
	if hook == nil {
		return nil
	}
	return func(consumer string, msg *message.Message, detail D) {
		limit.Run(msg, func() { hook(consumer, msg, detail) })
	}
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
