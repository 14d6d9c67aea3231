package delivery

// A consumer on a user's router may name its types. The subscription then gives events of other types to a Consumer whose handler is
// Routes.Handle. That Consumer skips them like any event without a route: see skips.go. This file decides which events
// are skipped.

import (
	"errors"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/delivery/route"
	"github.com/millrace-go/millrace/internal/process/guard"
)

// errWanted rolls a skip back, because the consumer's middleware has given the event one of its types.
var errWanted = errors.New("the event has one of the consumer's Types now, so it goes to the router in another transaction")

// RoutesOfTypes returns the routes that stand for a consumer's types on a topic. They can skip events, and run no handler.
func RoutesOfTypes(types route.Types, topic string, logger watermill.LoggerAdapter) *Routes {
	routes := newRoutes(types.Table(topic), topic, logger)
	routes.types = &types
	return routes
}

// Skips reports whether the identified event must be kept from the user's router. r comes from RoutesOfTypes, or is nil. An event whose
// metadata cannot be read is no skip, and gets its dead letter as it would without types.
func (r *Routes) Skips(d *Delivery) (skips bool) {
	if r == nil || d.unreadable() != nil {
		return false
	}
	msg := d.Message
	if d.event.Returned.RecordID != "" { // a dead-letter record stands for its original
		msg = msg.CopyWithContext()
		msg.Metadata = d.event.Headers
	}
	_ = guard.Catch("TypeOf", func() { skips = !r.wants(msg) }) // a marshaler that panics does so again on the router
	return skips
}

// wants reports whether a message has one of the types, or none at all.
func (r *Routes) wants(msg *message.Message) bool {
	found, _, err := r.Lookup(msg)
	return found != nil || err != nil || r.types.IsUntyped(msg)
}

// refuseSkipIfWanted repeats the check of Skips inside the skip's transaction, after the consumer's middleware has run.
func (r *Routes) refuseSkipIfWanted(msg *message.Message) error {
	if r.types != nil && r.wants(msg) {
		return errWanted
	}
	return nil
}

// endAsWanted ends an attempt that errWanted has rolled back.
func (d *Delivery) endAsWanted() Result {
	d.NoteNack()
	d.wanted = true
	return Result{Ending: Wanted}
}

// IsWanted reports whether middleware has given the event one of the consumer's types. Nothing is recorded, and the router must get it.
func (d *Delivery) IsWanted() bool { return d.wanted }
