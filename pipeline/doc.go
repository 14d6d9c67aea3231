// Package pipeline sends your committed events to the broker, and makes your handlers take effect once for each event.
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
// least once, and duplicates are dropped. See docs/guides/move-from-watermill.md.
//
// A service without a router needs [Pipeline.Consume], [Pipeline.JoinTx] and [Pipeline.Outbox]. It gives Serve a function that runs
// its servers, or nil:
//
//	err = p.Consume("order-projection", handlers.ConsumerConfig{}, orderPaid.On(project))
//
// [Pipeline.Endpoints] serves metrics and probes.
//
// A [Pipeline] puts the middleware in the right order and stops its parts in the right order. It is optional: every part also works
// alone on your own router. A Pipeline uses Kafka, [Postgres] alone, or any other broker that has a Watermill publisher and
// subscriber: see [Transport].
//
// # Terms
//
// These words recur in all packages:
//   - The outbox is the table into which you write events, in your own transaction. The relay sends them from there to the broker.
//   - A consumer is a name under which events are handled, like a Kafka consumer group.
//   - The inbox is the table with one row for each consumer and event. If the broker delivers an event that already has a row,
//     that delivery is a duplicate.
//   - An event's effect is what its handler writes in the transaction that inserts the inbox row.
//   - An event's key is its partition key. Events with the same topic and key stay in order.
//   - An attempt is one run of a handler. A round is all attempts of one delivery.
//   - A parked event has failed, and waits in the inbox for another round. Later events of its key are blocked, and wait behind it.
//   - A dead letter is an event that a consumer has given up. An operator can replay it, which delivers it again.
package pipeline
