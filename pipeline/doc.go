// Package pipeline runs the relay, and makes your handlers take effect once.
//
// A service with its own Watermill router adds [Pipeline.Middleware] to it, takes each handler's subscriber from [Pipeline.Subscriber],
// and passes the router's Run to [Pipeline.Serve]. [Open] opens a pool, and [New] takes yours:
//
//	p, err := pipeline.Open(ctx, databaseURL, pipeline.Config{Brokers: brokers, CloseTimeout: 5 * time.Second}, logger)
//	billing, err := p.Subscriber("orders.billing")
//	router.AddMiddleware(p.Middleware)
//	router.AddConsumerHandler("bill", "orders", billing, bill) // bill writes through event.TxFromContext
//	err = p.Serve(ctx, router.Run) // runs both, and closes the pipeline after the router
//
// A handler that keeps its own pool needs no middleware: set NoTransaction with [Pipeline.SubscriberWith]. Each event is then handled at
// least once, and later copies are dropped. See docs/guides/move-from-watermill.md.
//
// A service without a router needs [Pipeline.Consume], [Pipeline.JoinTx] and [Pipeline.Outbox]. It gives Serve a function that runs
// its servers, or nil:
//
//	err = p.Consume("order-projection", handlers.ConsumerConfig{}, orderPaid.On(project))
//
// [Pipeline.Endpoints] serves metrics and probes.
// A [Pipeline] puts the middleware in the right order and stops its parts in the right order. It is optional: every part also
// works alone on your own router. A Pipeline uses Kafka, or [Postgres] alone; package router does the same on any broker.
package pipeline
