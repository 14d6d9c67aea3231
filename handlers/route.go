package handlers

import (
	"fmt"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/delivery/route"
)

// Route sends one type of event on one topic to a handler. Event.On, Event.OnSlice, Call, CQRSEvent and CQRSCommand return routes. Write one yourself for
// any other Watermill handler.
type Route struct {
	Topic string
	// Type is the event's event_type or, without that, its cqrs name. A route without a Type gets all other events of its topic.
	Type    string
	Handler message.NoPublishHandlerFunc

	declared
}

// declared is what Event and the cqrs functions know about their routes. Only package delivery can read it.
type declared = route.Declared

// ByRoute turns routes into Watermill handlers, one for each topic. Each handler chooses a route by the event's type, as
// Registrar.Consume describes. Use it only on a router of your own. The logger gets one line for each skipped type, and may be nil. The
// error names every invalid route.
func ByRoute(routes []Route, logger watermill.LoggerAdapter) (map[string]message.NoPublishHandlerFunc, error) {
	topics, err := delivery.ByTopic(routes, func(r Route) route.Route {
		return route.Route{Topic: r.Topic, Type: r.Type, Handler: r.Handler}
	}, logger)
	if err != nil {
		return nil, err
	}
	handlers := make(map[string]message.NoPublishHandlerFunc, len(topics))
	for topic, routes := range topics {
		if routes.HasCalls() {
			return nil, fmt.Errorf("topic %q: %w", topic, errCallNeedsConsume)
		}
		handlers[topic] = func(msg *message.Message) error {
			if err := undecodable(msg.Context()); err != nil {
				return err
			}
			_, err := routes.Handle(msg)
			return err
		}
	}
	return handlers, nil
}

// declare returns the route of a declaration.
func declare(topic, eventType string, d route.Declaration) Route {
	return Route{Topic: topic, Type: eventType, Handler: d.Own, declared: route.Declare(d)}
}
