package pipeline

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/kafka"
)

// Middleware is the one middleware that a Watermill router of your own needs for the handlers of Subscriber and SubscriberWith:
//
//	router.AddMiddleware(p.Middleware, logFailures)
//	billing, err := p.Subscriber("orders.billing")
//	router.AddConsumerHandler("bill", "orders", billing, bill)
//
// It handles their messages as Consume does: it drops duplicates, retries, parks and dead-letters, with the settings, logger, tracer and
// hooks of the pipeline and of that consumer. Your handler gets its transaction from event.TxFromContext. Middleware that you add
// afterwards runs inside that transaction, in each attempt. Isolation, joining, derived ids and the tenant default as under Consume.
// Returned messages keep their UUIDs, and go through the outbox instead of the handler's publisher and the router's publisher decorators.
//
// # Failures
//
// An event whose retries fail is parked, and gets further rounds for a day. It then becomes a dead letter, and a replay gives it
// another day. Park.MaxRounds replaces the day, and an empty ConsumerConfig.Park turns parking off.
//
// Only the event's key waits between rounds. If your handler runs alone, as [Pipeline.Subscriber] describes, all keys wait during each
// attempt.
//
// Middleware in front sees no error of these handlers, also not in an outage or a shutdown. The message is then nacked instead. It may
// replace the payload, for example to decompress it: the inbox keeps the subscriber's payload, and your handler gets the replaced one.
//
// # Other handlers
//
// Messages of other subscribers and other pipelines pass unchanged, with one Info line for each handler. So you can move one handler at
// a time, and keep Watermill's Retry and PoisonQueue in front for the others.
//
// # Mistakes
//
// The event waits, and the log says why, in these cases:
//   - Its handler has a second Dedup or DeadLetter.
//   - Middleware in front has passed on msg.Copy(), or has replaced the context by one that is not derived from it. Middleware then cannot
//     tell whose message it is. So it holds each such message that has an event_id, and returns an error when the pipeline closes.
//     Health names these messages. Middleware holds no message of a handler with NoTransaction, or of a handler that it has seen
//     with another subscriber.
//
// These mistakes are only logged as errors, once for each consumer:
//   - Middleware after this one, or the handler, has replaced the message's context, so later writes commit by themselves. Middleware
//     cannot see that on a copy of the message, or if the context is put back afterwards.
//   - A failed attempt has published events, and a later attempt of that round succeeds without publishing. If a write outside the
//     transaction is the reason, those events are lost.
func (p *Pipeline) Middleware(h message.HandlerFunc) message.HandlerFunc {
	return p.router.Middleware(h)
}

// Subscriber returns a consumer as a subscriber for a Watermill router of your own. Add [Pipeline.Middleware] to that router.
//
// The subscriber delivers the broker's events, and those that wait in the inbox. It declares the consumer, stores its offsets, and
// waits during a pause. A message without an event_id is known by its UUID. Run both the pipeline and your router, in any order.
// Health and /readyz fail until a handler has subscribed, and after one has stopped. To retire one handler of several, also close its
// subscriber.
//
// The name is the consumer and its group, whatever the handler is called, so never change it. A name can have one handler for each
// topic: Subscribe refuses a second.
//
// Each partition is delivered in order until an event is parked, and up to 16 partitions at the same time. With Postgres, a topic is one
// partition. To deliver different keys at the same time instead, use SubscriberWith, or set Config.Subscriber.Parallelism for all
// consumers. Config.Batch does not apply.
//
// An ack is logged and counted if the inbox has not stored its event, as after a filter in front of Middleware. If that event came from
// the inbox, it becomes a dead letter.
//
// With Postgres, or on a Kafka topic with one partition, your handler runs alone unless you set Parallelism or Batch: see
// docs/guides/versions-and-order.md#one-event-at-a-time.
//
// # A chain of your own
//
// Instead of Middleware, you can add this chain, in which Retry and Recoverer may be Watermill's:
//
//	router.AddMiddleware(middleware.DeadLetter{DB: db}.Middleware, middleware.Retry{}.Middleware,
//		middleware.Recoverer, middleware.Dedup{DB: db}.Middleware)
//
// If Dedup or DeadLetter has another Consumer or Schema, the events wait, and the log says why. Config's Subscriber, ReplayInterval,
// CloseTimeout and hooks apply. These fields and Open's defaults for them do not reach such a chain, so set them on its middleware:
//   - Dedup: Schema, HandlerTimeout, Isolation, Batch, NoPrepare, JoinTransactions, DeriveEventIDs and InheritTenant.
//   - DeadLetter: Schema, Park and MaxCrashes. Its Publisher and Topic replace NoDeadLetterRecords and DeadLetterTopic.
//   - Further middleware: Retry, Tracer and Middleware.
//
// Config's Retry and HandlerTimeout then only say how long other replicas leave a parked event to this one, by default about 150 s. Raise
// them if your chain can take longer for one message.
func (p *Pipeline) Subscriber(name string) (subscriber message.Subscriber, err error) {
	return p.SubscriberWith(name, handlers.ConsumerConfig{})
}

// SubscriberWith is [Pipeline.Subscriber] with settings of the consumer's own, which [Pipeline.Middleware] obeys:
//
//	reports, err := p.SubscriberWith("orders.reports", handlers.ConsumerConfig{HandlerTimeout: 5 * time.Minute})
//
// A Parallelism or Batch above 1 lets this consumer handle different keys at the same time. Events of one key stay in order.
// RateLimit, NoCircuitBreaker and IdempotencyKeyLifetime need Consume, and are refused.
//
// The topics of one name share a subscriber of the broker. So a second call with that name is refused if it changes Parallelism, the
// start, or the number of events that Batch needs at the same time.
//
// # NoTransaction
//
// With NoTransaction, the result replaces a subscriber of watermill-kafka, and your handlers and middleware stay as they are:
//
//	billing, err := p.SubscriberWith("billing", handlers.ConsumerConfig{NoTransaction: true})
//
// The subscriber asks the inbox, gives the message to your router, and stores the inbox row after the ack. It holds no connection
// meanwhile. Each event is handled at least once, and later copies are dropped. A handler runs again after its ack only in these cases:
//   - Its process was killed before the row was stored. In a backlog, rows share a statement, so up to 100 events of a partition repeat,
//     or 99 more than Parallelism. They repeat in their order, so an older event runs again after a newer one.
//   - Another process took the event before the row was stored: after a freeze or an outage of the database, when a handler outlasted
//     a rebalance or a shutdown, or through a refill. Otherwise an outage repeats only the write.
//   - A copy reached another process at the same time, or arrived after retention had deleted the row.
//
// Only a certain copy is dropped: it has the topic, the event_id and the payload of an inbox row. A record without an event_id is a copy
// only of itself, at the same offset. The same holds for a message that PoisonQueue has taken. Any other record is handled. If another
// event has its id, its row gets an id that begins with "derived:".
//
// A nacked event is delivered again in its place, without end, as your router has left it. Its partition waits, Health names the stall,
// and after 30 s the log names the event. "millrace dlq set-aside" makes it a dead letter. If its replay is nacked, it is
// dead again. To retry for a day instead, as Middleware does, set the consumer's own Park to &middleware.Park{MinDelay: time.Second}.
// With an empty Park, a nacked event is a dead letter after about a second.
// Middleware is not needed. It passes these messages on and only notes their errors, so that the log has their text and event.Permanent
// makes a dead letter.
//
// All partitions run at the same time, each in order. A Parallelism sets a limit instead, and above 1 it keeps only the order of each key.
//
// The handler has no time limit, unless the consumer or the pipeline sets HandlerTimeout. The pipeline's Batch, Isolation, Middleware,
// Retry and Park do not apply to it. In a backlog, a replay, a refill or an erasure can take 20 ms to reach the next event.
func (p *Pipeline) SubscriberWith(name string, config handlers.ConsumerConfig) (subscriber message.Subscriber, err error) {
	source, config := p.subscriberFor(config)
	if p.config.Broker == Postgres && config.Batch <= 1 {
		source.Parallelism = cmp.Or(source.Parallelism, 1)
	}
	err = p.add(source, config.Batch, func() error {
		wanted := reading{p.adding.Parallelism, p.adding.Start, p.adding.StartAt.Round(0).UTC()}
		if earlier, ok := p.userSubscribers[name]; ok && earlier.reading != wanted {
			return fmt.Errorf("router: %w", fmt.Errorf("consumer %q has a subscriber with another Parallelism, Batch or start, "+
				"which count for all its topics: pass the same values, or choose another name", name))
		}
		made, err := p.router.SubscriberWith(name, config)
		if err != nil {
			return err
		}
		if _, err := p.newSubscriber(name, ""); err != nil { // now, because Subscribe has neither mu nor these settings
			return fmt.Errorf("router: %w", errors.Join(err, made.Close()))
		}
		subscriber, p.userSubscribers[name] = made, userSubscriber{made, wanted}
		return nil
	})
	return subscriber, err
}

// userSubscriber is a consumer on a user's router.
type userSubscriber struct {
	subscriber message.Subscriber
	reading    reading
}

// reading has the settings of a broker's subscriber that a consumer can choose.
type reading struct {
	parallelism int
	start       kafka.StartPosition
	startAt     time.Time
}

// subscribersHealth names each consumer of Subscriber whose handlers are not subscribed.
func (p *Pipeline) subscribersHealth() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(p.userSubscribers)) {
		errs = append(errs, transport.HealthOf(p.userSubscribers[name].subscriber))
	}
	return errors.Join(errs...)
}
