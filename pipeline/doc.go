// Package pipeline runs the relay and your consumers on one Watermill router.
//
// A service with its own Watermill router adds [Pipeline.Middleware] to it, takes each handler's subscriber from [Pipeline.Subscriber],
// and calls [Pipeline.Run] at the same time as the router's Run. [Open] opens a pool, and [New] takes yours.
//
// A service without a router needs [Pipeline.Consume], [Pipeline.JoinTx], [Pipeline.Outbox] and [Pipeline.Run]:
//
//	p, err := pipeline.Open(ctx, databaseURL, pipeline.Config{Broker: pipeline.Postgres}, nil) // or Brokers, for Kafka
//	defer p.Close()
//	err = p.Consume("order-projection", handlers.ConsumerConfig{}, orderPaid.On(project))
//	err = p.Run(ctx)
//
// [Pipeline.Endpoints] serves metrics and probes.
// A [Pipeline] puts the middleware in the right order and stops its parts in the right order. It is optional: every part also
// works alone on your own router. A Pipeline uses Kafka, or [Postgres] alone; package router does the same on any broker.
package pipeline
