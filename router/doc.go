// Package router runs the relay and your consumers on any broker that has a Watermill publisher and subscriber.
// docs/guides/other-brokers.md says which brokers are tested, and what to set.
//
// A service needs [New], [Router.Consume], [Router.Outbox] and [Router.Run].
//
//	r, err := router.New(db, router.Config{Publisher: publisher, SubscriberConstructor: subscribe}, logger)
//	err = r.Consume("order-projection", handlers.ConsumerConfig{}, orderPaid.On(project))
//	err = r.Run(ctx)
//
// A [Router] puts the middleware in the right order and stops its parts in the right order. The package builds no broker's client.
// Package pipeline wraps it, and adds migrations, reconciliation, metrics and probes on any broker. Prefer it, unless your program must
// link no Kafka client. [Mount] adds the same consumers to a Watermill router of your own.
package router
