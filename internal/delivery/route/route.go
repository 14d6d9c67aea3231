// Package route declares which handler gets which events. Nothing in it changes after a consumer has started.
//
// Package handlers makes the routes of consumers and listeners. A [Table] has the routes of one topic, and finds the one for a message.
// Packages delivery and listening call the handlers.
package route

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/naming"
)

// CQRSNameKey is where the marshalers of Watermill's cqrs put the type.
const CQRSNameKey = "name"

// TypeOf returns a message's event_type or, without that, its cqrs name.
func TypeOf(msg *message.Message) string {
	return cmp.Or(msg.Metadata[event.TypeKey], msg.Metadata[CQRSNameKey])
}

// Route gives one type of event on one topic to a handler. A route without a Type gets all other events of its topic.
type Route struct {
	Topic, Type string
	Handler     message.NoPublishHandlerFunc
	Declaration
}

func (r *Route) validate() error {
	if err := cmp.Or(r.Invalid, naming.ValidateTopic(r.Topic)); err != nil {
		return err
	}
	if r.Handler == nil {
		return fmt.Errorf("the handler of %q is nil", r.Type)
	}
	return nil
}

// Declaration is what package handlers knows about a route that it has made. It is empty for a route that a user has written.
type Declaration struct {
	// Own is the handler that package handlers has made. If Route.Handler differs from it, a user has replaced or wrapped the handler.
	Own message.NoPublishHandlerFunc
	// TypeOf reads a message's type in the way of the route's cqrs marshaler. If it is nil, the function TypeOf does.
	TypeOf func(*message.Message) string
	// Encode returns the message for a value of the declared type. The test kit uses it to send events as another service would.
	Encode func(value any) (*message.Message, error)
	// Format is the newest format that Own knows, or 0 if it does not say.
	Format int
	// Slice is nil unless the route takes slices.
	Slice *Slice
	// Calls means that the route comes from handlers.Call.
	Calls bool
	// Invalid is a mistake for which the route is refused.
	Invalid error
}

// Slice is the part of a route that takes slices.
type Slice struct {
	// Decode returns the item for a message.
	Decode func(msg *message.Message) (item any, err error)
	// Handle calls the user's handler with results of Decode.
	Handle func(ctx context.Context, tx *sql.Tx, items []any) error
}

// Declared lets a handlers.Route carry its Declaration to the consumer. An exported field or method would become part of the public
// API, so Route embeds this type, whose field and method are unexported.
type Declared struct{ value Declaration }

func (d Declared) declaration() Declaration { return d.value }

// Declarer is a type that embeds Declared.
type Declarer interface{ declaration() Declaration }

// Declare wraps a Declaration.
func Declare(d Declaration) Declared { return Declared{d} }

// DeclarationOf unwraps a Declaration.
func DeclarationOf[R Declarer](route R) Declaration { return route.declaration() }
