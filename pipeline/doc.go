// Package pipeline runs the relay and your consumers on one Watermill router.
//
//	p, err := pipeline.New(db, pipeline.Config{Brokers: brokers}, logger)
//	err = p.Handle("order-projection", "orders", handlers.JSON(project))
//	err = p.Run(ctx)
//
// A [Pipeline] puts the middleware in the right order and stops its parts in the right order. It is optional: every part also
// works alone on your own router. A Pipeline uses Kafka; package router does the same on any broker.
package pipeline
