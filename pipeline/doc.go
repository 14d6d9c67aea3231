// Package pipeline runs the relay and your consumers on one Watermill router.
//
// A service needs [Open], [Pipeline.Consume], [Pipeline.JoinTx], [Pipeline.Outbox], [Pipeline.Endpoints] and [Pipeline.Run]. [New] takes a
// pool that you have opened, and [Pipeline.Handle] takes any Watermill handler.
//
//	p, err := pipeline.Open(ctx, databaseURL, pipeline.Config{Broker: pipeline.Postgres}, nil) // or Brokers, for Kafka
//	defer p.Close()
//	err = p.Consume("order-projection", handlers.ConsumerConfig{}, orderPaid.On(project))
//	err = p.Run(ctx)
//
// A [Pipeline] puts the middleware in the right order and stops its parts in the right order. It is optional: every part also
// works alone on your own router. A Pipeline uses Kafka, or [Postgres] alone; package router does the same on any broker.
package pipeline
