package handlers

import (
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/delivery/route"
)

// CQRS creates the processors of Watermill's cqrs, with a consumer for each handler or group of handlers. Call its methods instead of
// Watermill's constructors, and leave SubscriberConstructor out:
//
//	router.AddMiddleware(p.Middleware)
//	consumers := handlers.NewCQRS(p, handlers.CQRSConfig{Prefix: "svc-tickets."})
//	commands, err := consumers.NewCommandProcessor(router, cqrs.CommandProcessorConfig{GenerateSubscribeTopic: topic, Marshaler: marshaler})
//
// A consumer skips the types that its handlers do not take: see [ConsumerConfig.Types]. It reads a message's type with the processor's
// marshaler. An event processor without AckOnUnknownEvent still gets every event, and an unknown one fails, as on Watermill.
//
// A CQRS can create any number of processors, and is safe for concurrent use. docs/guides/forwarder-and-cqrs.md moves a whole service.
type CQRS struct {
	subscribers Subscribers
	config      CQRSConfig

	mu    sync.Mutex
	known map[string]bool // the names of the handlers and groups
}

// Subscribers creates the subscribers of consumers. A pipeline.Pipeline, a router.Router and a millracetest.Kit implement it.
type Subscribers interface {
	SubscriberWith(name string, config ConsumerConfig) (message.Subscriber, error)
}

// CQRSConfig names and configures the consumers of a [CQRS]. With the zero value, each consumer has the name of its handler or group,
// and runs its handlers in a transaction.
type CQRSConfig struct {
	// Prefix begins the name of each consumer. The whole name is also the consumer group. It must match the handler's old group,
	// and must never change. A new group repeats or misses events.
	Prefix string

	// Name returns the rest of a consumer's name for the name of a handler or group. Set it if your groups follow another rule, or to
	// keep the consumer of a renamed handler. Handlers can share a consumer only if they read different topics. Default: the same name.
	Name func(handler string) string

	// Consumer has the settings of each handler or group that Handlers does not list. Leave its Types empty.
	Consumer ConsumerConfig

	// Handlers has settings by the name of a handler or group, without Prefix. An entry replaces the whole of Consumer: the fields are
	// not merged.
	//
	// If no handler or group has one of these names when a processor's router starts, the router's Run returns an error. So add all of
	// them first. Use another CQRS for a router that you set up later.
	Handlers map[string]ConsumerConfig
}

// NewCQRS returns a CQRS whose consumers belong to subscribers, which is usually your pipeline.
func NewCQRS(subscribers Subscribers, config CQRSConfig) *CQRS {
	config.Handlers = maps.Clone(config.Handlers)
	return &CQRS{subscribers: subscribers, config: config, known: map[string]bool{}}
}

// NewCommandProcessor replaces cqrs.NewCommandProcessorWithConfig.
//
// With AckCommandHandlingErrors, a failed command is acknowledged, but what its handler has written and published in the transaction is
// rolled back. A command still runs again after a deadlock, a serialization failure, its time limit, or a loss of its connection.
func (c *CQRS) NewCommandProcessor(router *message.Router, config cqrs.CommandProcessorConfig) (*cqrs.CommandProcessor, error) {
	if err := c.prepare(router, config.SubscriberConstructor != nil); err != nil {
		return nil, err
	}
	config.SubscriberConstructor = func(params cqrs.CommandProcessorSubscriberConstructorParams) (message.Subscriber, error) {
		return c.subscriber(params.HandlerName, config.Marshaler, []string{params.CommandName})
	}
	if config.AckCommandHandlingErrors {
		config.OnHandle = undoingFailures(config.OnHandle)
	}
	return cqrs.NewCommandProcessorWithConfig(router, config)
}

// NewEventProcessor replaces cqrs.NewEventProcessorWithConfig.
func (c *CQRS) NewEventProcessor(router *message.Router, config cqrs.EventProcessorConfig) (*cqrs.EventProcessor, error) {
	if err := c.prepare(router, config.SubscriberConstructor != nil); err != nil {
		return nil, err
	}
	config.SubscriberConstructor = func(params cqrs.EventProcessorSubscriberConstructorParams) (message.Subscriber, error) {
		var types []string
		if config.AckOnUnknownEvent {
			types = []string{params.EventName}
		}
		return c.subscriber(params.HandlerName, config.Marshaler, types)
	}
	return cqrs.NewEventProcessorWithConfig(router, config)
}

// NewEventGroupProcessor replaces cqrs.NewEventGroupProcessorWithConfig. The handlers of a group share one consumer.
func (c *CQRS) NewEventGroupProcessor(router *message.Router, config cqrs.EventGroupProcessorConfig) (*cqrs.EventGroupProcessor, error) {
	if err := c.prepare(router, config.SubscriberConstructor != nil); err != nil {
		return nil, err
	}
	config.SubscriberConstructor = func(params cqrs.EventGroupProcessorSubscriberConstructorParams) (message.Subscriber, error) {
		var types []string
		if config.AckOnUnknownEvent {
			for _, handler := range params.EventGroupHandlers {
				types = append(types, config.Marshaler.Name(handler.NewEvent()))
			}
			slices.Sort(types)
		}
		return c.subscriber(params.EventGroupName, config.Marshaler, slices.Compact(types)) // several handlers may take one type
	}
	return cqrs.NewEventGroupProcessorWithConfig(router, config)
}

// prepare checks the arguments that all processors have, and lets the router's start check the names in Handlers.
func (c *CQRS) prepare(router *message.Router, hasConstructor bool) error {
	switch {
	case c.subscribers == nil:
		return errors.New("handlers: NewCQRS was given nil: pass your pipeline")
	case router == nil:
		return errors.New("handlers: the processor's router is nil")
	case hasConstructor:
		return errors.New("handlers: remove the processor's SubscriberConstructor, and keep the names of its consumer groups " +
			"with Prefix or Name of CQRSConfig")
	}
	router.AddPlugin(c.checkNames)
	return nil
}

func (c *CQRS) checkNames(*message.Router) error {
	c.mu.Lock()
	defer c.mu.Unlock()
	unused := slices.DeleteFunc(slices.Sorted(maps.Keys(c.config.Handlers)), func(name string) bool { return c.known[name] })
	if len(unused) == 0 {
		return nil
	}
	return fmt.Errorf("handlers: CQRSConfig.Handlers has settings for %q, but the handlers and groups are %q: correct or remove those names",
		unused, slices.Sorted(maps.Keys(c.known)))
}

// subscriber returns the subscriber of a handler or group. Without types, it delivers every event.
func (c *CQRS) subscriber(handler string, marshaler cqrs.CommandEventMarshaler, types []string) (message.Subscriber, error) {
	config, own := c.config.Handlers[handler]
	if !own {
		config = c.config.Consumer
	}
	if len(config.Types) > 0 {
		return nil, fmt.Errorf("handlers: cqrs handler %q: remove Types from its settings, because the handler decides them", handler)
	}
	if !slices.Contains(types, "") { // a marshaler may name nothing, and leave the choice to the topic
		config.Types = types
		route.SetTypeOf(&config, marshaler.NameFromMessage)
	}
	name := handler
	if c.config.Name != nil {
		name = c.config.Name(handler)
	}
	if err := roster.ValidateConsumer(c.config.Prefix + name); err != nil {
		return nil, fmt.Errorf("handlers: cqrs handler %q: %w: choose its consumer's name with CQRSConfig.Name", handler, err)
	}
	subscriber, err := c.subscribers.SubscriberWith(c.config.Prefix+name, config)
	if err != nil {
		return nil, fmt.Errorf("handlers: cqrs handler %q: %w", handler, err)
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	c.known[handler] = true
	return subscriber, nil
}
