package delivery

// Attempts change their message: they replace its payload, or add metadata. But a failed event passes the same code again in its next
// round. So the inbox must store it as it arrived, and this file restores that.

import (
	"context"
	"maps"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/format/header"
)

// arrival is a message as it arrived. The payload's bytes are shared, so a handler must not write to them.
type arrival struct {
	uuid     string
	metadata message.Metadata
	payload  []byte
}

func (d *Delivery) arrival() arrival {
	return arrival{d.Message.UUID, maps.Clone(d.Message.Metadata), d.Message.Payload}
}

// asArrived returns a copy of d, with which the Settler stores a failed event. The copy differs only in its message, which is the one that
// arrived, and in the count of failures. d stays as it is, because the router still uses its message.
func (s *Settler) asArrived(d *Delivery, a arrival) *Delivery {
	kept := new(*d)
	kept.delivered = d.Message
	kept.Message = a.toStore(d.Context(), s.mustNoteUUID(d, a.uuid))
	kept.failures = d.inherited.failures // the round's own failures are in its RetryError, and must not count twice
	kept.identifyAgain()
	return kept
}

// toStore returns the message for the inbox. Its metadata also gets what a later delivery from the inbox could not know otherwise.
func (a arrival) toStore(ctx context.Context, noteUUID bool) *message.Message {
	if a.metadata == nil {
		a.metadata = message.Metadata{}
	}
	if others := header.RemainderOf(ctx).Others; others != "" { // the Kafka headers that the metadata cannot hold
		a.metadata[header.OtherHeadersKey] = others
	}
	if header.HasCopiedUUID(a.metadata, a.uuid) { // the metadata was copied from another message, and still has that one's UUID
		delete(a.metadata, event.UUIDKey)
	}
	if noteUUID {
		a.metadata[event.UUIDKey] = a.uuid
	}
	msg := &message.Message{UUID: a.uuid, Metadata: a.metadata, Payload: a.payload}
	msg.SetContext(ctx)
	return msg
}

// mustNoteUUID reports whether a delivery from the inbox would lose the UUID, because the row's id is another one.
func (s *Settler) mustNoteUUID(d *Delivery, uuid string) bool {
	switch {
	case uuid == "" || uuid == d.event.ID:
		return false
	case s.rules.KeepsEveryUUID:
		return true
	}
	// A dead-letter record's UUID is not its event's. And without a valid event_id, the row's id can depend on the metadata.
	return d.event.Returned.RecordID == "" && d.badID == nil
}
