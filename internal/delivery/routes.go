package delivery

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/delivery/handlerrun"
	"github.com/millrace-go/millrace/internal/delivery/order"
	"github.com/millrace-go/millrace/internal/delivery/throttle"
)

const (
	// CQRSNameKey is where the marshalers of Watermill's cqrs put the type.
	CQRSNameKey = "name"

	// maxLoggedTypes limits how many skipped types of a topic are remembered. Their names come from other programs.
	maxLoggedTypes = 100
)

var errNoType = errors.New("the event has no event_type: give it one, or add a route without a Type")

// Route gives one type of event on one topic to a handler. A route without a Type gets all other events of its topic.
type Route struct {
	Topic, Type string
	Handler     message.NoPublishHandlerFunc
	Declaration

	breaker *throttle.Breaker // nil unless the route makes calls
}

func (r *Route) validate() error {
	if err := cmp.Or(r.Invalid, event.ValidateTopic(r.Topic)); err != nil {
		return err
	}
	if r.Handler == nil {
		return fmt.Errorf("the handler of %q is nil", r.Type)
	}
	return nil
}

// Declaration is what package handlers knows about a route that it has made. It is empty for a route that a user has written.
type Declaration struct {
	// Own is the route's handler, until a user replaces or wraps that.
	Own message.NoPublishHandlerFunc
	// TypeOf is the rule of a cqrs marshaler. The default is the function TypeOf.
	TypeOf func(*message.Message) string
	// Encode returns the message for a value of the declared type. The test kit plays another service with it.
	Encode func(value any) (*message.Message, error)
	// Format is the newest format that Own knows, or 0 if it does not say.
	Format int
	// Slice is nil unless the route takes slices.
	Slice *SliceRoute
	// Calls means that the route comes from handlers.Call.
	Calls bool
	// Invalid refuses the route. Doubtful is only logged, because released programs have such routes.
	Invalid, Doubtful error
}

// SliceRoute is the part of a route that takes slices.
type SliceRoute struct {
	// Decode returns the item for a message.
	Decode func(msg *message.Message) (item any, err error)
	// Handle calls the user's handler with results of Decode.
	Handle func(ctx context.Context, tx *sql.Tx, items []any) error
}

// Declared lets a handlers.Route carry its Declaration to this package. An exported field or method would become part of the public
// API, so Route embeds this type, whose field and method are unexported.
type Declared struct{ value Declaration }

func (d Declared) declaration() Declaration { return d.value }

// Declarer is a type that embeds Declared.
type Declarer interface{ declaration() Declaration }

// Declare wraps a Declaration.
func Declare(d Declaration) Declared { return Declared{d} }

// DeclarationOf unwraps a Declaration.
func DeclarationOf[R Declarer](route R) Declaration { return route.declaration() }

// ByTopic sorts a consumer's routes by their topics. exported copies the exported fields of a handlers.Route. The error names every
// invalid route. The logger may be nil.
func ByTopic[R Declarer](routes []R, exported func(R) Route, logger watermill.LoggerAdapter) (map[string]*Routes, error) {
	if len(routes) == 0 {
		return nil, errors.New("there is no route")
	}
	if logger == nil {
		logger = watermill.NopLogger{}
	}
	var errs []error
	topics := map[string]*Routes{}
	for i, r := range routes {
		route := exported(r)
		route.Declaration = r.declaration()
		if topics[route.Topic] == nil {
			topics[route.Topic] = &Routes{topic: route.Topic, logger: logger.With(watermill.LogFields{"topic": route.Topic}), skipped: map[string]bool{}}
		}
		if err := topics[route.Topic].add(&route); err != nil {
			errs = append(errs, fmt.Errorf("route %d: %w", i+1, err))
		}
	}
	return topics, errors.Join(errs...)
}

// Routes are a consumer's routes of one topic.
type Routes struct {
	topic  string
	all    []*Route
	logger watermill.LoggerAdapter

	consumer string
	process  *roster.Process // nil in a user's chain
	gatherer *gatherer

	mu      sync.Mutex
	skipped map[string]bool
}

func (r *Routes) add(route *Route) error {
	if err := route.validate(); err != nil {
		return err
	}
	if slices.ContainsFunc(r.all, func(earlier *Route) bool { return earlier.Type == route.Type }) {
		return fmt.Errorf("type %q of topic %q has a route already: give the second handler a consumer of its own", route.Type, route.Topic)
	}
	if route.Doubtful != nil {
		r.logger.Error("A route can lose data", route.Doubtful, watermill.LogFields{"event_type": route.Type})
	}
	r.all = append(r.all, route)
	return nil
}

// TakeSlices reports whether one of the routes takes slices.
func (r *Routes) TakeSlices() bool {
	return slices.ContainsFunc(r.all, func(route *Route) bool { return route.Slice != nil })
}

// HasCalls reports whether one of the routes makes calls. t may be nil.
func (r *Routes) HasCalls() bool {
	return r != nil && slices.ContainsFunc(r.all, func(route *Route) bool { return route.Calls })
}

// AddBreakers gives each route that makes calls a circuit breaker, and returns them by type. Without mayOpen, they only log. Call it
// before the first delivery.
func (r *Routes) AddBreakers(mayOpen bool) map[string]*throttle.Breaker {
	breakers := map[string]*throttle.Breaker{}
	for _, route := range r.all {
		if route.Calls {
			route.breaker = throttle.NewBreaker(mayOpen, r.logger.With(watermill.LogFields{"event_type": route.Type}))
			breakers[route.Type] = route.breaker
		}
	}
	return breakers
}

// Wrapped reports whether foreign middleware may be part of a route's handler.
func (r *Routes) Wrapped() bool {
	return slices.ContainsFunc(r.all, func(route *Route) bool { return order.Wraps(route.Handler, route.Own) })
}

// Lookup returns the route of a message. Without one, it returns nil and the message's type: the event is then skipped. If the
// message has no type either, the error is permanent.
func (r *Routes) Lookup(msg *message.Message) (route *Route, eventType string, err error) {
	common := TypeOf(msg)
	eventType = common
	var others *Route
	for _, route := range r.all {
		if route.Type == "" {
			others = route
			continue
		}
		name := common
		if route.TypeOf != nil {
			name = route.TypeOf(msg)
		}
		if name == route.Type {
			return route, name, nil
		}
		eventType = cmp.Or(eventType, name)
	}
	if others == nil && eventType == "" {
		return nil, "", event.Permanent(fmt.Errorf("handlers: %w", errNoType))
	}
	return others, eventType, nil
}

// Handle calls the handler of the message's route. A skipped event counts as handled, so it gets its inbox row. unrouted.go
// records the skip there.
func (r *Routes) Handle(msg *message.Message) ([]*message.Message, error) {
	route, eventType, err := r.Lookup(msg)
	followed, _ := msg.Context().Value(unroutedKey{}).(*unrouted)
	switch {
	case err != nil:
		return nil, err
	case route == nil && followed != nil:
		followed.eventType.Store(new(eventType))
		return nil, nil
	case route == nil && roster.Attempted(msg.Context()):
		return nil, routeRemoved(eventType)
	case route == nil:
		r.logSkipped(eventType)
		return nil, nil
	case followed != nil:
		followed.handled.Store(true)
		if err := followed.retract(msg.Context()); err != nil {
			return nil, err
		}
	}
	if v := handlerrun.From(msg.Context()); route.Calls {
		v.EnterCall(route.breaker)
	} else if !v.EnterHandler() {
		return nil, nil
	}
	return nil, route.Handler(msg)
}

// TypeOf returns a message's event_type or, without that, its cqrs name.
func TypeOf(msg *message.Message) string {
	return cmp.Or(msg.Metadata[event.TypeKey], msg.Metadata[CQRSNameKey])
}

// logSkipped names each type once, because a misspelt Type would otherwise lose events without a trace.
func (r *Routes) logSkipped(name string) {
	name = name[:min(len(name), event.MaxIDLength)]
	r.mu.Lock()
	first := !r.skipped[name] && len(r.skipped) < maxLoggedTypes
	if first {
		r.skipped[name] = true
	}
	r.mu.Unlock()
	if first {
		r.logger.Info("Events of this type are skipped, because the consumer has no route for it", watermill.LogFields{"event_type": name})
	}
}
