package millracetest

import (
	"context"
	"fmt"
	"math"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/database/nesting"
	"github.com/millrace-go/millrace/internal/database/postgres"
	"github.com/millrace-go/millrace/internal/delivery/handlerrun"
	"github.com/millrace-go/millrace/internal/delivery/listening"
	"github.com/millrace-go/millrace/internal/delivery/route"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/router"
)

var _ handlers.Registrar = (*Kit)(nil)

// consumed names an event of a consumer.
type consumed struct{ consumer, eventID string }

// process is a router, as one process of a service would run it.
type process struct {
	router *router.Router
	ended  chan error // gets the result of Run; nil before the start
}

// Consume adds a consumer, like Consume of a pipeline. So your function that adds consumers to a handlers.Registrar takes a Kit too.
// A consumer that you add after a Drain reads its topics from their beginning.
//
// The kit ignores StartNewest, StartAt and the pauses of Retry. No event waits for RateLimit or for a circuit breaker. The broker
// delivers one event at a time, whatever Batch and Parallelism say.
func (k *Kit) Consume(name string, config handlers.ConsumerConfig, routes ...handlers.Route) error {
	k.t.Helper()
	k.parking[name] = parking{park: config.Park, routes: routes}
	config = withoutWaits(config)
	config.NoCircuitBreaker = true
	if config.RateLimit.Events > 0 && config.RateLimit.Validate() == nil {
		config.RateLimit = handlers.RateLimit{Events: math.MaxInt32} // the limit's other rules stay
	}
	before := len(k.broker.subscriptions)
	err := k.unstarted().Consume(name, config, routes...)
	for _, s := range k.broker.subscriptions[before:] {
		s.wrapped = len(config.Middleware)+len(k.config.Router.Middleware) > 0
		if k.config.RollBackFirst {
			s.rollBackFirst = k.db
		}
	}
	return err
}

// Listen adds listeners, like Listen of a pipeline. They get the events that reach the broker from now on. A listener's error only
// shows in the test's log.
func (k *Kit) Listen(listeners ...handlers.Listener) error {
	k.t.Helper()
	topics, err := listening.ByTopic(listeners, func(l handlers.Listener) route.Route {
		return route.Route{Topic: l.Topic, Type: l.Type, Handler: l.Handler}
	}, k.log)
	if err != nil {
		return fmt.Errorf("millracetest: %w", err)
	}
	for topic, listeners := range topics {
		s := &subscription{consumer: "listener", topic: topic, next: len(k.broker.records), messages: make(chan *message.Message)}
		k.broker.subscriptions = append(k.broker.subscriptions, s)
		listeners.AddTo(k.unstarted().Router(), s)
	}
	return nil
}

// Handle adds a consumer, like router.Router.Handle.
func (k *Kit) Handle(consumer, topic string, handler message.NoPublishHandlerFunc, inner ...message.HandlerMiddleware) {
	k.t.Helper()
	k.check("Handle", k.unstarted().Handle(consumer, topic, handler, inner...))
}

// Router returns the router, for HandleWithEvents. Add to it before the first Drain or Advance. The kit runs and closes it.
func (k *Kit) Router() *router.Router { return k.first }

// withoutWaits removes the settings of a consumer that have no meaning in a test.
func withoutWaits(config handlers.ConsumerConfig) handlers.ConsumerConfig {
	if config.Retry != nil {
		config.Retry = new(hurried(*config.Retry))
	}
	config.StartNewest, config.StartAt = false, time.Time{} // a test has no past
	return config
}

func hurried(retry middleware.Retry) middleware.Retry {
	retry.InitialInterval, retry.MaxInterval = time.Millisecond, time.Millisecond
	return retry
}

// unstarted returns a router that still takes consumers.
func (k *Kit) unstarted() *router.Router {
	k.t.Helper()
	if n := len(k.processes); n > 0 && k.processes[n-1].ended == nil {
		return k.processes[n-1].router
	}
	config := k.config.Router
	config.SubscriberConstructor = k.newSubscription
	config.Middleware = append([]message.HandlerMiddleware{k.watch}, config.Middleware...)
	r, err := router.New(k.db, config, k.log)
	k.check("create the router", err)
	r.Router().AddMiddleware(k.noteDelivery)
	k.processes = append(k.processes, &process{router: r})
	return r
}

// start runs the newest router once it has a consumer.
func (k *Kit) start() error {
	if err := k.subscribersHealth(); err != nil {
		return err
	}
	p := k.processes[len(k.processes)-1]
	if p.ended != nil || len(p.router.Router().Handlers())+len(k.subscribers) == 0 {
		return nil
	}
	ended := make(chan error, 1)
	go func() { ended <- p.router.Run(context.Background()) }()
	select {
	case <-p.router.Running():
		p.ended = ended
		return nil
	case err := <-ended:
		return err
	}
}

// errRolledBack is a serialization failure, because that uses up none of the event's attempts.
var errRolledBack = &pgconn.PgError{Severity: "ERROR", Code: postgres.SerializationFailure, Message: "millracetest: Config.RollBackFirst"}

// watch applies RollBackFirst. It also keeps the whole text of a handler's error, which the inbox stores without the parts that may
// hold data.
func (k *Kit) watch(h message.HandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		key := consumed{nesting.HandlerOf(msg.Context()).Handler.Consumer, msg.Metadata[event.IDKey]}
		k.failures.Delete(key)
		produced, err := h(msg)
		if err != nil {
			k.failures.Store(key, err)
		} else if !handlerrun.From(msg.Context()).Report().Unfinished() && k.rollsBack(key) {
			return nil, errRolledBack
		}
		return produced, err
	}
}

// rollsBack reports whether RollBackFirst applies to an attempt that has succeeded.
func (k *Kit) rollsBack(key consumed) bool {
	if !k.config.RollBackFirst {
		return false
	}
	_, again := k.rolledBack.LoadOrStore(key, true)
	return !again
}

func (k *Kit) reason(e inbox.DeadLetter) string {
	if err, ok := k.failures.Load(consumed{e.Consumer, e.EventID}); ok {
		return fmt.Sprint(err)
	}
	return e.LastError
}
