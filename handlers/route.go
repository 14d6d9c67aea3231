package handlers

import (
	"cmp"
	"errors"
	"fmt"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/slicing"
)

const (
	// cqrsNameKey is where the marshalers of Watermill's cqrs put the type.
	cqrsNameKey = "name"

	// maxLoggedTypes limits how many skipped types of a topic are remembered. Their names come from other programs.
	maxLoggedTypes = 100
)

var errNoType = errors.New("the event has no event_type: give it one, or add a route without a Type")

// Route sends one type of event on one topic to a handler. Event.On, Event.OnSlice, CQRSEvent and CQRSCommand return routes. Write one yourself for
// any other Watermill handler.
type Route struct {
	Topic string
	// Type is the event's event_type or, without that, its cqrs name. A route without a Type gets all other events of its topic.
	Type    string
	Handler message.NoPublishHandlerFunc

	typeOf  func(*message.Message) string // of a cqrs marshaler; nil for the rule above
	invalid error                         // of the declaration
	sliced  *slicing.Route                // nil unless the route takes slices
}

// ByRoute returns a handler for each topic of the routes, which chooses as Registrar.Consume describes. Use it only if you compose
// the middleware yourself. The logger gets one line for each skipped type, and may be nil. The error names every invalid route.
func ByRoute(routes []Route, logger watermill.LoggerAdapter) (map[string]message.NoPublishHandlerFunc, error) {
	if len(routes) == 0 {
		return nil, errors.New("there is no route")
	}
	if logger == nil {
		logger = watermill.NopLogger{}
	}
	var errs []error
	topics, handlers := map[string]*topicRoutes{}, map[string]message.NoPublishHandlerFunc{}
	for i, route := range routes {
		if topics[route.Topic] == nil {
			topics[route.Topic] = &topicRoutes{logger: logger.With(watermill.LogFields{"topic": route.Topic}), skipped: map[string]bool{}}
			handlers[route.Topic] = topics[route.Topic].handle
		}
		if err := topics[route.Topic].add(route); err != nil {
			errs = append(errs, fmt.Errorf("route %d: %w", i+1, err))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return nil, err
	}
	return handlers, nil
}

// topicRoutes are the routes of one topic.
type topicRoutes struct {
	typed  []Route
	others message.NoPublishHandlerFunc
	logger watermill.LoggerAdapter

	mu      sync.Mutex
	skipped map[string]bool
}

func (t *topicRoutes) add(route Route) error {
	if err := cmp.Or(route.invalid, event.ValidateTopic(route.Topic)); err != nil {
		return err
	}
	if route.Handler == nil {
		return fmt.Errorf("the handler of %q is nil", route.Type)
	}
	taken := route.Type == "" && t.others != nil
	for _, earlier := range t.typed {
		taken = taken || earlier.Type == route.Type
	}
	switch {
	case taken:
		return fmt.Errorf("type %q of topic %q has a route already: give the second handler a consumer of its own", route.Type, route.Topic)
	case route.Type == "":
		t.others = route.Handler
	default:
		t.typed = append(t.typed, route)
	}
	return nil
}

func (t *topicRoutes) handle(msg *message.Message) error {
	if err := undecodable(msg.Context()); err != nil {
		return err
	}
	common := typeOf(msg)
	known := common
	for _, route := range t.typed {
		name := common
		if route.typeOf != nil {
			name = route.typeOf(msg)
		}
		if name == route.Type {
			return call(route.Handler, route.sliced, msg)
		}
		known = cmp.Or(known, name)
	}
	switch {
	case t.others != nil:
		return call(t.others, nil, msg)
	case known == "":
		return event.Permanent(fmt.Errorf("handlers: %w", errNoType))
	}
	t.logSkipped(known)
	return nil
}

// call calls the handler of a message's route, unless the router only asks for that route.
func call(handler message.NoPublishHandlerFunc, sliced *slicing.Route, msg *message.Message) error {
	if probe, ok := msg.Context().(*slicing.Probe); ok {
		probe.Routed, probe.Route = true, sliced
		return nil
	}
	return handler(msg)
}

func typeOf(msg *message.Message) string {
	return cmp.Or(msg.Metadata[event.TypeKey], msg.Metadata[cqrsNameKey])
}

// logSkipped names each type once, because a misspelt Type would otherwise lose events without a trace.
func (t *topicRoutes) logSkipped(name string) {
	name = name[:min(len(name), event.MaxIDLength)]
	t.mu.Lock()
	first := !t.skipped[name] && len(t.skipped) < maxLoggedTypes
	if first {
		t.skipped[name] = true
	}
	t.mu.Unlock()
	if first {
		t.logger.Info("Events of this type are skipped, because the consumer has no route for it", watermill.LogFields{"event_type": name})
	}
}
