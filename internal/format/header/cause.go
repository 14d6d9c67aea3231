package header

// This file has the one rule for what a follow-up inherits. Each way into the outbox applies it with Inherit.

import (
	"cmp"
	"maps"
	"slices"

	"github.com/ThreeDotsLabs/watermill/components/delay"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/base/followup"
	"github.com/millrace-go/millrace/internal/base/txcontext"
	"github.com/millrace-go/millrace/internal/database/postgres"
)

// AsCause describes a handled event for its follow-ups. eventID is the id of its inbox row.
func AsCause(eventID, uuid string, m message.Metadata) txcontext.Cause {
	_, poisoned := m[PoisonedTopicKey]
	return txcontext.Cause{
		EventID: eventID, UUID: uuid, CausationID: m[event.CausationIDKey], Poisoned: poisoned,
		Tenant: m[event.TenantKey], CorrelationID: m[event.CorrelationIDKey],
		Traceparent: m[event.TraceparentKey], Tracestate: m[event.TracestateKey],
	}
}

// Inherit makes msg name its cause, and gives it the cause's tenant, correlation id and trace context. Each value that msg has of its
// own stays, and an empty tenant counts as its own. A poison message stays as it is. A second call changes nothing.
func Inherit(msg *message.Message, cause *txcontext.Cause) {
	if isPoisonCopy(msg, cause) {
		return
	}
	m, id := msg.Metadata, msg.Metadata[event.IDKey]
	mark, _ := followup.MarkOf(msg.Context(), id)
	if id != cause.EventID { // under the same id, the handler passes on the event itself
		nameCause(m, cause, id == "" || mark.Generated)
	}
	if _, own := m[event.TenantKey]; !own {
		carry(m, event.TenantKey, cause.Tenant)
	}
	// A copy of a binary value is replaced too, if the outbox would refuse it. Watermill's CorrelationID middleware makes such copies.
	lacksOwn := func(key, inherited string) bool {
		return m[key] == "" || m[key] == inherited && !mark.KeepsBytes && !postgres.IsText(inherited)
	}
	if lacksOwn(event.CorrelationIDKey, cause.CorrelationID) {
		carry(m, event.CorrelationIDKey, cause.CorrelationID)
	}
	if lacksOwn(event.TraceparentKey, cause.Traceparent) { // the two belong together
		carry(m, event.TraceparentKey, cause.Traceparent)
		carry(m, event.TracestateKey, cause.Tracestate)
	}
}

// InheritFromContexts replaces each message that has a handler's context by a copy that has inherited from the handled event.
func InheritFromContexts(messages []*message.Message) []*message.Message {
	var copies []*message.Message
	for i, msg := range messages {
		if msg == nil { // the outbox reports it
			continue
		}
		cause := txcontext.CauseOf(msg.Context())
		if cause == nil {
			continue
		}
		if copies == nil {
			copies = slices.Clone(messages)
		}
		copies[i] = &message.Message{UUID: msg.UUID, Payload: msg.Payload, Metadata: message.Metadata{}} // nobody acks it
		maps.Copy(copies[i].Metadata, msg.Metadata)
		copies[i].SetContext(msg.Context())
		Inherit(copies[i], cause)
	}
	if copies == nil {
		return messages
	}
	return copies
}

// InheritKey gives the handled event's record key to a message with neither key nor aggregate. That keeps the follow-ups of one key in
// order. It is apart from Inherit, because a key would move the events of a handler that was written for a broker to other partitions.
func InheritKey(msg *message.Message, key []byte) {
	if _, keyed := event.Key(msg); !keyed {
		carry(msg.Metadata, event.PartitionKeyKey, string(key))
	}
}

// IsHandled reports whether id is the event_id of the handled event, as in metadata that a handler has copied.
func IsHandled(id string, handled txcontext.Handled) bool {
	return id != "" && id == handled.Metadata[event.IDKey]
}

// Split makes a message with the metadata of the handled event a separate event. The caller gives it another event_id.
func Split(msg *message.Message, handled txcontext.Handled) {
	if !isPoisonCopy(msg, &handled.Cause) {
		const lacksID = true
		nameCause(msg.Metadata, &handled.Cause, lacksID)
	}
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

// isPoisonCopy reports whether msg stands for the handled event: that event has just failed, or is requeued. A follow-up can have the
// metadata of an earlier failure too, because its handler has copied it. Such a follow-up has another UUID.
func isPoisonCopy(msg *message.Message, cause *txcontext.Cause) bool {
	_, poisoned := msg.Metadata[PoisonedTopicKey]
	return poisoned && (!cause.Poisoned || cmp.Or(followup.OwnUUID(msg.Context()), msg.UUID) == cause.UUID)
}

// nameCause sets the causation_id, unless the handler has chosen one. If a message that lacks an id of its own has the handled event's
// causation_id, that came with copied metadata. With an id, it may be meant, as in event.CausedBy for a compensation.
func nameCause(m message.Metadata, cause *txcontext.Cause, lacksID bool) {
	if named := m[event.CausationIDKey]; named == "" || lacksID && named == cause.CausationID {
		carry(m, event.CausationIDKey, cause.EventID)
	}
}

func carry(to message.Metadata, key, value string) {
	if value != "" {
		to[key] = asText(value)
	}
}

// asText makes another producer's binary value fit the outbox, which stores only text.
func asText(value string) string {
	if postgres.IsText(value) {
		return value
	}
	return toBase64(value)
}
