package route

// A consumer on a user's router has no routes, but may name the types that it wants. This file turns those names into a Table, so that
// the other types are skipped like any event without a route.

import (
	"errors"
	"fmt"
	"slices"
	"strings"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Typing lets a handlers.ConsumerConfig carry the function that reads a message's type. Like Declared, it is embedded, and has nothing
// that would become part of the public API.
type Typing struct{ read func(*message.Message) string }

func (t *Typing) typing() *Typing { return t }

// Typer is a pointer to a type that embeds Typing.
type Typer interface{ typing() *Typing }

// SetTypeOf makes a consumer compare its Types with the result of typeOf, such as a cqrs marshaler's NameFromMessage, and with nothing
// else. An empty result means that the message has no type.
func SetTypeOf(config Typer, typeOf func(*message.Message) string) { config.typing().read = typeOf }

// Types has the event types that a consumer wants on a user's router. Without Names, it wants every event.
type Types struct {
	Names  []string
	typeOf func(*message.Message) string // from SetTypeOf, or nil
}

// NewTypes returns the Types of a consumer with these settings. The error lists every invalid name.
func NewTypes(names []string, config Typer) (Types, error) {
	var errs []error
	for i, name := range names {
		switch trimmed := strings.TrimSpace(name); {
		case trimmed == "":
			errs = append(errs, fmt.Errorf("Types: %q is no type: remove it; an event without a type reaches your router in any case", name))
		case trimmed != name:
			errs = append(errs, fmt.Errorf("Types: %q has white space around it: write %q", name, trimmed))
		case slices.Contains(names[:i], name):
			errs = append(errs, fmt.Errorf("Types: %q is there twice: remove one", name))
		}
	}
	return Types{Names: slices.Clone(names), typeOf: config.typing().read}, errors.Join(errs...)
}

// Equal reports whether both have the same names, in any order.
func (t Types) Equal(other Types) bool {
	return slices.Equal(slices.Sorted(slices.Values(t.Names)), slices.Sorted(slices.Values(other.Names)))
}

// Table returns a route for each name. The routes have no handlers.
func (t Types) Table(topic string) (table Table) {
	for _, name := range t.Names {
		route := &Route{Topic: topic, Type: name, TypeOf: t.typeOf}
		if t.typeOf == nil {
			// The user's handler may read event_type or the cqrs name. So both count, or a wanted event could be skipped.
			route.TypeOf = func(msg *message.Message) string {
				if msg.Metadata[CQRSNameKey] == name {
					return name
				}
				return TypeOf(msg)
			}
		}
		table = append(table, route)
	}
	return table
}

// IsUntyped reports whether a message shows no type. The user's router may still find one, for example after it has decoded the message.
func (t Types) IsUntyped(msg *message.Message) bool {
	if t.typeOf != nil {
		return t.typeOf(msg) == ""
	}
	return TypeOf(msg) == ""
}
