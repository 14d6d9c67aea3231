package route

import (
	"cmp"
	"errors"
	"fmt"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

var errNoType = errors.New("the event has no event_type: give it one, or add a route without a Type")

// Table has the routes of one topic.
type Table []*Route

// ByTopic groups a consumer's routes by their topics. The error names every invalid route.
//
// R is handlers.Route, which this package cannot import. So the caller passes exported, which copies that type's exported fields.
func ByTopic[R Declarer](routes []R, exported func(R) Route) (map[string]Table, error) {
	if len(routes) == 0 {
		return nil, errors.New("there is no route")
	}
	var errs []error
	topics := map[string]Table{}
	for i, declared := range routes {
		route := complete(declared, exported)
		table := topics[route.Topic]
		if err := table.check(route); err != nil {
			errs = append(errs, fmt.Errorf("route %d: %w", i+1, err))
		} else {
			table = append(table, route)
		}
		topics[route.Topic] = table
	}
	return topics, errors.Join(errs...)
}

// ListenersByTopic works like ByTopic for listeners. Several of them may have one type.
func ListenersByTopic[L Declarer](listeners []L, exported func(L) Route) (map[string]Table, error) {
	if len(listeners) == 0 {
		return nil, errors.New("there is no listener")
	}
	var errs []error
	topics := map[string]Table{}
	for i, declared := range listeners {
		route := complete(declared, exported)
		if err := route.validate(); err != nil {
			errs = append(errs, fmt.Errorf("listener %d: %w", i+1, err))
		}
		topics[route.Topic] = append(topics[route.Topic], route)
	}
	return topics, errors.Join(errs...)
}

// complete returns the route with its Declaration, which exported cannot copy.
func complete[R Declarer](declared R, exported func(R) Route) *Route {
	route := exported(declared)
	route.Declaration = declared.declaration()
	return &route
}

// check returns why a consumer's route cannot be added.
func (t Table) check(route *Route) error {
	if err := route.validate(); err != nil {
		return err
	}
	if slices.ContainsFunc(t, func(earlier *Route) bool { return earlier.Type == route.Type }) {
		return fmt.Errorf("type %q of topic %q has a route already: give the second handler a consumer of its own", route.Type, route.Topic)
	}
	return nil
}

// TakeSlices reports whether one of the routes takes slices.
func (t Table) TakeSlices() bool {
	return slices.ContainsFunc(t, func(route *Route) bool { return route.Slice != nil })
}

// HasCalls reports whether one of the routes makes calls.
func (t Table) HasCalls() bool {
	return slices.ContainsFunc(t, func(route *Route) bool { return route.Calls })
}

// Lookup returns the route of a message. Without one, it returns nil and the message's type: the event is then skipped. If the
// message has no type either, the error is permanent.
func (t Table) Lookup(msg *message.Message) (route *Route, eventType string, err error) {
	defaultType := TypeOf(msg)
	if slices.ContainsFunc(t, func(route *Route) bool { return route.TypeOf == nil }) {
		eventType = defaultType // if all routes have marshalers, a skip gets their name for it, as a later route would
	}
	var catchAll *Route
	for _, route := range t {
		if route.Type == "" {
			catchAll = route
			continue
		}
		name := defaultType
		if route.TypeOf != nil { // a cqrs marshaler may keep the type elsewhere
			name = route.TypeOf(msg)
		}
		if name == route.Type {
			return route, name, nil
		}
		eventType = cmp.Or(eventType, name) // without a match, report the first type that was found
	}
	eventType = cmp.Or(eventType, defaultType)
	if catchAll == nil && eventType == "" {
		return nil, "", event.Permanent(fmt.Errorf("handlers: %w", errNoType))
	}
	return catchAll, eventType, nil
}
