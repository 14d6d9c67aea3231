// Package router runs the relay and your consumers on any broker that has a Watermill publisher and subscriber.
//
//	r, err := router.New(db, router.Config{Publisher: publisher, SubscriberConstructor: subscribe}, logger)
//	err = r.Handle("order-projection", "orders", handlers.JSON(project))
//	err = r.Run(ctx)
//
// A [Router] puts the middleware in the right order and stops its parts in the right order. The package builds no broker's client.
// On Kafka, use package pipeline, which wraps it.
package router
