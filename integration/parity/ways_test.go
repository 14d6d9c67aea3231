//go:build gate

package parity_test

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/stretchr/testify/assert"
	"github.com/stretchr/testify/require"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/tools/testkit"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/outbox"
	"github.com/millrace-go/millrace/pipeline"
	"github.com/millrace-go/millrace/router"
)

// way is a set of ways to consume.
type way int

const (
	on way = 1 << iota
	batch
	onSlice
	handle
	chain
	viaCall
	subscribed
	composed
	stock
	noTx

	chains = chain | subscribed | stock // built by hand
	byUUID = subscribed | composed | stock
)

var ways = []way{on, batch, onSlice, handle, chain, viaCall, subscribed, composed}

func (w way) String() string {
	return map[way]string{
		on: "On", batch: "Batch", onSlice: "OnSlice", handle: "Handle", chain: "chain", viaCall: "Call", subscribed: "Subscriber",
		composed: "Middleware", stock: "watermill-kafka", noTx: "NoTransaction",
	}[w]
}

const (
	eventType    = "thing.happened"
	pollInterval = 20 * time.Millisecond
)

type thing struct{ Name string }

// start starts the consumer.
func (r *run) start() {
	build := r.onRouter
	switch r.way {
	case chain:
		build = r.byHand
	case subscribed:
		build = r.onSubscriber
	case composed:
		build = r.onMiddleware
	case stock:
		build = r.onWatermillKafka
	case noTx:
		build = r.withoutTransaction
	}
	r.stopConsumer = testkit.Run(r.t, build())
}

func (r *run) routerConfig() router.Config {
	return router.Config{
		ConsumeOnly: true, SubscriberConstructor: r.subscriber, ReplayInterval: pollInterval,
		Retry: r.retries(), Park: r.park, HandlerTimeout: r.timeout, Tracer: r,
		OnApplied:    func(_ string, msg *message.Message) { r.applied(msg) },
		OnDuplicate:  func(_ string, msg *message.Message) { r.duplicate(msg) },
		OnMismatched: func(_ string, msg *message.Message) { r.mismatched(msg) },
		OnRetried:    func(_ string, msg *message.Message, class string) { r.retried(msg, class) },
		OnDisposed:   func(_ string, msg *message.Message, d inbox.Disposition) { r.disposed(msg, d) },
	}
}

// onRouter builds the five ways of package router.
func (r *run) onRouter() testkit.Component {
	rt, err := router.New(r.db, r.routerConfig(), r.logger)
	require.NoError(r.t, err)
	r.outbox = rt.Outbox()
	rt.Router().AddMiddleware(r.outerMiddleware()...)

	config := handlers.ConsumerConfig{Park: &r.park, Middleware: r.innerMiddleware(), DebeziumRouter: r.debezium} // Park instead of the day
	switch r.way {
	case on:
		err = rt.Consume(r.name, config, r.declared().On(r.handleOne))
	case batch:
		config.Batch = 8
		err = rt.Consume(r.name, config, r.declared().On(r.handleOne))
	case onSlice:
		err = rt.Consume(r.name, config, r.declared().OnSlice(r.handleSlice))
	case viaCall:
		err = rt.Consume(r.name, config, r.callRoute())
	default:
		err = r.withoutRoutes(rt, config)
	}
	require.NoError(r.t, err)
	return rt
}

// callRoute runs the scenario's handler as the function then. No scenario may repeat the call of an event.
func (r *run) callRoute() handlers.Route {
	return handlers.Call(r.declared(), "step", func(_ context.Context, key string, e thing) (string, error) {
		assert.Equal(r.t, 1, r.count(key), "calls for %s", e.Name)
		return e.Name, nil
	}, func(ctx context.Context, tx *sql.Tx, e thing, result string) error {
		assert.Equal(r.t, e.Name, result)
		return r.handleOne(ctx, tx, e)
	})
}

func (r *run) withoutRoutes(rt *router.Router, config handlers.ConsumerConfig) error {
	handler := handlers.JSON(r.handleOne)
	if r.givesUpWithoutRounds() { // Handle always parks, but a route without a type can have an empty Park
		return rt.Consume(r.name, config, handlers.Route{Topic: r.topic, Handler: handler})
	}
	if !r.returns {
		return rt.Handle(r.name, r.topic, handler, r.innerMiddleware()...)
	}
	withEvents := func(msg *message.Message) ([]*message.Message, error) { return nil, handler(msg) }
	return rt.HandleWithEvents(r.name, r.topic, r.followUpTopic(), withEvents, r.innerMiddleware()...)
}

// givesUpWithoutRounds reports whether the scenario expects a dead letter where the default would be to park.
func (r *run) givesUpWithoutRounds() bool {
	curable := regexp.MustCompile(`dead (\w+=\d+ )*(transient|panic|timeout)`)
	return r.park.MaxRounds == 0 && slices.ContainsFunc(r.want, func(l line) bool { return curable.MatchString(l.of(r.way)) })
}

// byHand builds the chain that package middleware documents, around the route of On.
func (r *run) byHand() testkit.Component {
	rt := r.ownRouter()
	rt.AddMiddleware(middleware.Drain)
	rt.AddMiddleware(r.links(r.name)...)
	records, err := r.subscriber(r.name, r.topic)
	require.NoError(r.t, err)
	replays, err := inbox.NewSubscriber(r.db, inbox.SubscriberConfig{Consumer: r.name, PollInterval: pollInterval}, r.logger)
	require.NoError(r.t, err)
	rt.AddConsumerHandler(r.name, r.topic, records, r.routed())
	rt.AddConsumerHandler(r.name+".replay", r.topic, replays, r.routed())
	return closing{rt, func() error { return errors.Join(records.Close(), replays.Close()) }}
}

// onSubscriber builds the chain that a pipeline's Subscriber documents. It has no Drain, and only the subscriber knows the consumer.
func (r *run) onSubscriber() testkit.Component {
	p := r.newPipeline(r.pipelineConfig())
	events, err := p.Subscriber(r.name)
	require.NoError(r.t, err)
	rt := r.ownRouter()
	rt.AddMiddleware(r.links("")...)
	rt.AddConsumerHandler(r.name+"-handler", r.topic, events, r.routed())
	testkit.Run(r.t, p)
	return closing{rt, p.Close}
}

// sharedConfig gives a pipeline the settings that onRouter gives a router.
func (r *run) sharedConfig() pipeline.Config {
	config, shared := r.pipelineConfig(), r.routerConfig()
	config.Retry, config.HandlerTimeout, config.Tracer = shared.Retry, shared.HandlerTimeout, shared.Tracer
	config.OnApplied, config.OnDuplicate, config.OnMismatched = shared.OnApplied, shared.OnDuplicate, shared.OnMismatched
	config.OnRetried, config.OnDisposed = shared.OnRetried, shared.OnDisposed
	return config
}

// onMiddleware puts a pipeline's Middleware around the route of On.
func (r *run) onMiddleware() testkit.Component {
	p := r.newPipeline(r.sharedConfig())
	events, err := p.SubscriberWith(r.name, handlers.ConsumerConfig{Park: &r.park, DebeziumRouter: r.debezium, Types: r.types}) // Park instead of the day
	require.NoError(r.t, err)
	rt, handler := r.ownRouter(), r.routed()
	r.outbox = p.Outbox()
	rt.AddMiddleware(p.Middleware, middleware.ReturnThrough(r.outbox))
	rt.AddMiddleware(r.innerMiddleware()...)
	rt.AddHandler(r.name+"-handler", r.topic, events, r.followUpTopic(), r.outbox,
		func(msg *message.Message) ([]*message.Message, error) { return nil, handler(msg) })
	testkit.Run(r.t, p)
	return closing{rt, p.Close}
}

func (r *run) newPipeline(config pipeline.Config) *pipeline.Pipeline {
	config.ConsumeOnly, config.ReplayInterval = true, pollInterval
	config.Subscriber.NackResendDelay, config.Subscriber.CloseTimeout = 10*time.Millisecond, r.grace
	p, err := pipeline.New(r.db, config, r.logger)
	require.NoError(r.t, err)
	return p
}

func (r *run) ownRouter() *message.Router {
	rt, err := message.NewRouter(message.RouterConfig{}, r.logger)
	require.NoError(r.t, err)
	r.outbox, err = outbox.NewContextPublisher(outbox.PublisherConfig{Tracer: r}, r.logger)
	require.NoError(r.t, err)
	rt.AddMiddleware(r.outerMiddleware()...)
	return rt
}

func (r *run) links(consumer string) []message.HandlerMiddleware {
	retry := r.retries()
	retry.OnRetried = r.retried
	return append([]message.HandlerMiddleware{
		middleware.Trace{Tracer: r, Consumer: consumer}.Middleware,
		middleware.DeadLetter{DB: r.db, Consumer: consumer, Publisher: r.outbox, Park: r.park, Logger: r.logger, OnDisposed: r.disposed}.Middleware,
		retry.Middleware,
		middleware.Timeout(cmp.Or(r.timeout, 30*time.Second)),
		middleware.Recoverer,
		r.dedup(consumer).Middleware,
	}, r.innerMiddleware()...)
}

func (r *run) dedup(consumer string) middleware.Dedup {
	return middleware.Dedup{
		DB: r.db, Consumer: consumer, Outbox: r.outbox, OutboxTopic: r.followUpTopic(), Logger: r.logger,
		OnApplied: r.applied, OnDuplicate: r.duplicate, OnMismatched: r.mismatched,
	}
}

func (r *run) routed() message.NoPublishHandlerFunc {
	routes, err := handlers.ByRoute([]handlers.Route{r.declared().On(r.handleOne)}, r.logger)
	require.NoError(r.t, err)
	return routes[r.topic]
}

// closing also waits for a router's subscribers when it closes, so that the offsets are committed.
type closing struct {
	*message.Router
	subscribers func() error
}

func (c closing) Close() error { return errors.Join(c.Router.Close(), c.subscribers()) }

func (r *run) declared() handlers.Event[thing] {
	return handlers.Event[thing]{Topic: r.topic, Type: eventType}
}

func (r *run) followUpTopic() string { return r.name + ".follow-ups" }

func (r *run) retries() middleware.Retry {
	retry := r.retry
	retry.MaxRetries = cmp.Or(retry.MaxRetries, 2)
	retry.InitialInterval = cmp.Or(retry.InitialInterval, time.Millisecond)
	return retry
}

func (r *run) outerMiddleware() []message.HandlerMiddleware {
	all := slices.Concat([]message.HandlerMiddleware{r.watchDeliveries}, r.outer)
	if r.debezium && r.way&(handle|chains) != 0 { // they have no ConsumerConfig
		all = append(all, middleware.IDFromDebezium)
	}
	return all
}

func (r *run) innerMiddleware() []message.HandlerMiddleware {
	if r.inner == nil {
		return nil
	}
	return []message.HandlerMiddleware{func(h message.HandlerFunc) message.HandlerFunc {
		wrapped := r.inner(r)(h)
		return func(msg *message.Message) ([]*message.Message, error) {
			if label(msg) == warmUp {
				return h(msg)
			}
			return wrapped(msg)
		}
	}}
}

// call is the handling of one event by the handler.
type call struct {
	*run
	ctx   context.Context //nolint:containedctx // it is an argument of the handler
	tx    *sql.Tx
	event string
	n     int // 1 when the handler sees the event for the first time
}

func (r *run) handleOne(ctx context.Context, tx *sql.Tx, e thing) error {
	if e.Name != warmUp {
		r.seen.add("calls", e.Name)
	}
	err := r.apply(ctx, tx, e.Name)
	if msg, ok := handlers.MessageFromContext(ctx); ok && errors.Is(err, errNack) {
		msg.Nack()
		return nil
	}
	return err
}

func (r *run) handleSlice(ctx context.Context, tx *sql.Tx, items []handlers.Item[thing]) error {
	var names []string
	for _, item := range items {
		names = append(names, item.Value.Name)
	}
	if names[0] != warmUp {
		r.seen.add("calls", strings.Join(names, "+"))
	}
	for _, item := range items {
		if err := r.apply(ctx, tx, item.Value.Name); errors.Is(err, errNack) {
			item.Message.Nack()
		} else if errors.Is(err, errNamed) {
			return item.Fail(err)
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (r *run) apply(ctx context.Context, tx *sql.Tx, name string) error {
	if name == warmUp {
		return nil
	}
	if r.showContext {
		r.seen.add("context-of-handler "+name, r.carried(ctx))
	}
	if _, err := tx.ExecContext(ctx, "insert into effect (consumer, name) values ($1, $2)", r.name, name); err != nil {
		return err
	}
	if r.handle == nil {
		return nil
	}
	return r.handle(call{r, ctx, tx, name, r.count(name)})
}
