package router

// This file sets up ConsumerConfig.Types. Events of other types are skipped like events without a route.

import (
	"github.com/ThreeDotsLabs/watermill"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/delivery"
)

// subscriptionsTo returns what a process declares for a consumer that reads the topic on a user's router.
func (c *consumer) subscriptionsTo(topic string) []roster.Entry {
	narrows := len(c.types.Names) > 0
	return []roster.Entry{{Consumer: c.name, Topic: topic, Types: c.types.Names, Others: !narrows, Narrows: narrows}}
}

// routesOfTypes returns nil if the consumer wants every event.
func (r *Router) routesOfTypes(c *consumer, topic string) *delivery.Routes {
	if len(c.types.Names) == 0 {
		return nil
	}
	routes := delivery.RoutesOfTypes(c.types, topic, r.logger.With(watermill.LogFields{"consumer": c.name}))
	routes.Declare(c.name, r.process)
	return routes
}
