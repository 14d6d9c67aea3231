package delivery

// Middleware in front of a composed chain may change the payload, for example to decompress it. An event from the inbox passes that
// middleware again, so the inbox must keep the event as its subscriber has delivered it. Only the handler gets the changes.

import (
	"bytes"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
)

// asDelivered gives the consumer the subscriber's message, if middleware has replaced its payload. It leaves a message
// that has also got another event_id, as from IDFromDebezium, because the subscriber's message would be another event.
func asDelivered(consume message.NoPublishHandlerFunc) message.HandlerFunc {
	return func(msg *message.Message) ([]*message.Message, error) {
		t := ticketOf(msg.Context())
		if bytes.Equal(msg.Payload, t.delivered.Payload) || msg.Metadata[event.IDKey] != t.delivered.Metadata[event.IDKey] {
			return nil, consume(msg)
		}
		t.changed.Store(msg)
		delivered := t.delivered.Copy()
		delivered.SetContext(msg.Context())
		err := consume(delivered)
		if reason, dead := delivered.Metadata[ReasonKey]; dead {
			markPoisoned(msg, reason)
		}
		return nil, err
	}
}

// applyChanges repeats on the handler's message what asDelivered has undone. t may be nil.
func (t *ticket) applyChanges(msg *message.Message) {
	if t == nil || t.changed.Load() == nil {
		return
	}
	changed, before := t.changed.Load(), t.delivered.Metadata
	msg.UUID, msg.Payload = changed.UUID, changed.Payload
	for key := range before {
		if _, kept := changed.Metadata[key]; !kept {
			delete(msg.Metadata, key)
		}
	}
	for key, value := range changed.Metadata {
		if earlier, had := before[key]; !had || earlier != value {
			msg.Metadata[key] = value
		}
	}
}
