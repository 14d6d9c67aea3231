package handlers

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"reflect"

	"github.com/ThreeDotsLabs/watermill/components/cqrs"
	"github.com/ThreeDotsLabs/watermill/message"
	"google.golang.org/protobuf/proto"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/delivery/route"
)

// CQRSEvent turns an event handler of Watermill's cqrs into a route for Consume, so you need no cqrs.EventProcessor. The handler finds
// its transaction with event.TxFromContext or pgxtx.FromContext, and cqrs.OriginalMessageFromCtx works. A payload that does not
// unmarshal makes a dead letter.
func CQRSEvent(topic string, marshaler cqrs.CommandEventMarshaler, handler cqrs.GroupEventHandler) Route {
	if handler == nil {
		return Route{Topic: topic}
	}
	return cqrsRoute(topic, marshaler, handler.NewEvent, handler.Handle)
}

// CQRSCommand is CQRSEvent for a command handler.
func CQRSCommand(topic string, marshaler cqrs.CommandEventMarshaler, handler cqrs.CommandHandler) Route {
	if handler == nil {
		return Route{Topic: topic}
	}
	return cqrsRoute(topic, marshaler, handler.NewCommand, handler.Handle)
}

func cqrsRoute(topic string, marshaler cqrs.CommandEventMarshaler, empty func() any, handle func(context.Context, any) error) Route {
	if marshaler == nil {
		return declare(topic, "", route.Declaration{Invalid: errors.New("the marshaler is nil")})
	}
	name, declaration := marshaler.Name(empty()), route.Declaration{TypeOf: marshaler.NameFromMessage}
	if declared, ok := marshaler.(Marshaler); ok {
		declaration.Invalid = declared.check(empty(), topic)
	} else if name == "" {
		declaration.Invalid = fmt.Errorf("the marshaler has no name for %T", empty())
	}
	declaration.Own = Raw(func(ctx context.Context, _ *sql.Tx, msg *message.Message) error {
		value := empty()
		if err := marshaler.Unmarshal(msg, value); event.IsPermanent(err) {
			return err
		} else if err != nil {
			return event.Permanent(fmt.Errorf("handlers: %w into %T: %w", ErrUndecodable, value, withoutContent(err, reflect.TypeOf(value))))
		}
		return handle(cqrs.CtxWithOriginalMessage(ctx, msg), value)
	})
	return declare(topic, name, declaration)
}

// Marshaler is a marshaler for the buses and handlers of Watermill's cqrs, made from a list of your [Event] declarations. It finds a
// declaration by the payload's Go type, so each declaration needs a different type:
//
//	marshaler := handlers.Marshaler{Deposited, Withdrawn}
//
// Give the bus a publisher of package outbox or pgxtx, which numbers the aggregates' versions.
type Marshaler []declaration

var _ cqrs.CommandEventMarshaler = Marshaler(nil)

// declaration is an Event of any type.
type declaration interface {
	Validate() error
	route() (topic, eventType string)
	takes(v any) bool
	marshal(v any) (*message.Message, error)
	unmarshal(msg *message.Message, into any) error
}

// Marshal returns the event of a value, or of a pointer to it.
func (m Marshaler) Marshal(v any) (*message.Message, error) {
	d, err := m.find(v)
	if err != nil {
		return nil, fmt.Errorf("handlers: %w", err)
	}
	return d.marshal(v)
}

// Unmarshal decodes the current version of the payload into the pointer v. The errors of a bad payload are permanent.
func (m Marshaler) Unmarshal(msg *message.Message, v any) error {
	d, err := m.find(v)
	if err != nil {
		return fmt.Errorf("handlers: %w", err)
	}
	return d.unmarshal(msg, v)
}

// Name returns the Type that is declared for v, or its Go type if there is none.
func (m Marshaler) Name(v any) string {
	d, err := m.find(v)
	if err != nil {
		return cqrs.FullyQualifiedStructName(v)
	}
	_, eventType := d.route()
	return eventType
}

// NameFromMessage returns the message's event_type or, without that, its cqrs name.
func (Marshaler) NameFromMessage(msg *message.Message) string { return route.TypeOf(msg) }

// Topic returns the topic that is declared for v. Call it in a bus's GeneratePublishTopic.
func (m Marshaler) Topic(v any) (string, error) {
	d, err := m.find(v)
	if err != nil {
		return "", fmt.Errorf("handlers: %w", err)
	}
	topic, _ := d.route()
	return topic, nil
}

func (m Marshaler) find(v any) (found declaration, err error) {
	for _, d := range m {
		if !d.takes(v) {
			continue
		}
		if found != nil {
			return nil, fmt.Errorf("the Marshaler has two declarations for %T: give each a Go type of its own", v)
		}
		found = d
	}
	if found == nil {
		return nil, fmt.Errorf("the Marshaler has no declaration for %T", v)
	}
	return found, nil
}

// check returns an error unless v has a valid declaration for the topic.
func (m Marshaler) check(v any, topic string) error {
	d, err := m.find(v)
	if err != nil {
		return err
	}
	if declared, eventType := d.route(); declared != topic {
		return fmt.Errorf("%s is declared for topic %q, not %q", eventType, declared, topic)
	}
	return d.Validate()
}

func (e Event[T]) route() (topic, eventType string) { return e.Topic, e.Type }

func (Event[T]) takes(v any) bool {
	switch v.(type) {
	case T, *T:
		return true
	}
	return false
}

func (e Event[T]) marshal(v any) (*message.Message, error) {
	value, ok := v.(T)
	if pointer, _ := v.(*T); pointer != nil {
		value, ok = *pointer, true
	}
	if !ok {
		return nil, fmt.Errorf("handlers: the value of %s is a nil pointer", e.Type)
	}
	msg, err := e.message(context.Background(), value, nil)
	if err != nil {
		return nil, err
	}
	msg.Metadata[route.CQRSNameKey] = e.Type // for processors that still have a stock marshaler
	return msg, nil
}

func (e Event[T]) unmarshal(msg *message.Message, into any) error {
	target := reflect.ValueOf(into)
	if target.Kind() != reflect.Pointer || target.IsNil() {
		return fmt.Errorf("handlers: unmarshal %s: %T is no pointer to a value", e.Type, into)
	}
	value, err := e.decode(msg)
	if err != nil {
		return err
	}
	switch into := into.(type) {
	case *T:
		*into = value
	case proto.Message: // it must not be copied
		proto.Reset(into)
		proto.Merge(into, any(value).(proto.Message))
	default: // T is a pointer itself
		if decoded := reflect.ValueOf(value); !decoded.IsNil() {
			target.Elem().Set(decoded.Elem())
		}
	}
	return nil
}
