package header

import (
	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// Link gives msg the cause, the correlation id and the trace context of the handled event, unless msg has its own. A message with
// neither key nor aggregate also gets the record key, which keeps the follow-ups of one key in order.
func Link(msg *message.Message, handled txcontext.Handled) {
	if _, keyed := event.Key(msg); !keyed && len(handled.Key) > 0 {
		msg.Metadata[event.PartitionKeyKey] = asText(string(handled.Key))
	}
	if msg.Metadata[event.CausationIDKey] == "" && handled.EventID != "" {
		msg.Metadata[event.CausationIDKey] = handled.EventID
	}
	if lacksOwn(event.CorrelationIDKey, handled, msg) {
		carry(event.CorrelationIDKey, handled, msg)
	}
	if lacksOwn(event.TraceparentKey, handled, msg) { // the two belong together
		carry(event.TraceparentKey, handled, msg)
		carry(event.TracestateKey, handled, msg)
	}
}

// InheritTenant gives msg the tenant of the handled event, unless msg has its own. An empty tenant counts as its own.
func InheritTenant(msg *message.Message, handled txcontext.Handled) {
	if _, own := msg.Metadata[event.TenantKey]; !own {
		carry(event.TenantKey, handled, msg)
	}
}

// IsHandled reports whether id is the event_id of the handled event, as in metadata that a handler has copied.
func IsHandled(id string, handled txcontext.Handled) bool {
	return id != "" && id == handled.Metadata[event.IDKey]
}

// Split makes a message with the metadata of the handled event a follow-up of that event. The caller gives it another event_id.
func Split(msg *message.Message, handled txcontext.Handled) {
	msg.Metadata[event.CausationIDKey] = handled.EventID
	DropCopiedDelay(msg, handled.Metadata)
}

// DropCopiedDelay removes a delay that msg has from the handled event, because that time has passed.
func DropCopiedDelay(msg *message.Message, handled message.Metadata) {
	m := msg.Metadata
	if at := m[event.DeliverAtKey]; at != "" && at == handled[event.DeliverAtKey] {
		delete(m, event.DeliverAtKey)
	}
	if m[delay.DelayedUntilKey] == handled[delay.DelayedUntilKey] && m[delay.DelayedForKey] == handled[delay.DelayedForKey] {
		delete(m, delay.DelayedUntilKey)
		delete(m, delay.DelayedForKey)
	}
}

// lacksOwn reports whether msg has no value for key, or only a copy of the handled event's that the outbox would refuse. Watermill's
// CorrelationID middleware makes such copies.
func lacksOwn(key string, handled txcontext.Handled, msg *message.Message) bool {
	value := msg.Metadata[key]
	return value == "" || value == handled.Metadata[key] && !postgres.IsText(value)
}

func carry(key string, from txcontext.Handled, to *message.Message) {
	if value := from.Metadata[key]; value != "" {
		to.Metadata[key] = asText(value)
	}
}

// asText makes another producer's binary value fit the outbox, which stores only text.
func asText(value string) string {
	if postgres.IsText(value) {
		return value
	}
	return toBase64(value)
}
