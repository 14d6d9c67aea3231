package pipeline

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/transport"
)

// Subscriber returns a consumer as a subscriber for a Watermill router of your own. It adds no middleware, so your router needs
// this chain, in which Retry and Recoverer may be Watermill's:
//
//	router.AddMiddleware(middleware.DeadLetter{DB: db}.Middleware, middleware.Retry{}.Middleware,
//		middleware.Recoverer, middleware.Dedup{DB: db}.Middleware)
//	billing, err := p.Subscriber("orders.billing")
//	router.AddConsumerHandler("bill", "orders", billing, bill)
//
// The subscriber delivers the broker's events, and those that wait in the inbox. It declares the consumer, stores its offsets, and
// waits during a pause. A message without an event_id is known by its UUID. Run both the pipeline and your router, in any order.
// Health and /readyz fail until a handler has subscribed, and after one has stopped.
//
// The name is the consumer and its group, whatever the handler is called, so never change it. A name can have one handler for each
// topic: Subscribe refuses a second. If Dedup or DeadLetter has another Consumer or Schema, the events wait, and the log says why.
//
// Each partition is delivered in order, and up to 16 partitions at the same time. With Postgres, a topic is one partition. Set
// Config.Subscriber.Parallelism to deliver different keys at the same time instead.
//
// An ack is logged and counted if neither Dedup nor DeadLetter has stored its event, as after PoisonQueue or a filter in front of
// Dedup. If that event came from the inbox, it becomes a dead letter.
//
// # Settings
//
// Config's Subscriber, ReplayInterval, CloseTimeout and hooks apply. These fields and Open's defaults for them do not reach your
// chain, so set them on its middleware:
//   - Dedup: Schema, HandlerTimeout, Isolation, Batch, NoPrepare, JoinTransactions, DeriveEventIDs and InheritTenant.
//   - DeadLetter: Schema, Park and MaxCrashes. Its Publisher and Topic replace NoDeadLetterRecords and DeadLetterTopic.
//   - Further middleware: Retry, Tracer and Middleware.
//
// Config's Retry and HandlerTimeout only say how long other replicas leave a parked event to this one, by default about 150 s. Raise
// them if your chain can take longer for one message.
func (p *Pipeline) Subscriber(name string) (subscriber message.Subscriber, err error) {
	config := p.guardedSubscriber()
	if p.config.Broker == Postgres {
		config.Parallelism = cmp.Or(config.Parallelism, 1)
	}
	err = p.add(config, 0, func() error {
		made, err := p.router.Subscriber(name)
		if err != nil {
			return err
		}
		if _, err := p.newSubscriber(name, ""); err != nil { // now, because Subscribe has neither mu nor these settings
			return fmt.Errorf("router: %w", err)
		}
		subscriber, p.chains[name] = made, made
		return nil
	})
	return subscriber, err
}

// chainsHealth names each consumer of Subscriber whose handlers are not subscribed.
func (p *Pipeline) chainsHealth() error {
	p.mu.Lock()
	defer p.mu.Unlock()
	var errs []error
	for _, name := range slices.Sorted(maps.Keys(p.chains)) {
		errs = append(errs, transport.HealthOf(p.chains[name]))
	}
	return errors.Join(errs...)
}
