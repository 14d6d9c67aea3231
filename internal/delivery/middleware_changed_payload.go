package delivery

// A team's middleware in front of the pipeline's may change the payload, for example to decompress it. An event from the inbox passes that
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
		state := messageStateOf(msg.Context())
		if bytes.Equal(msg.Payload, state.delivered.Payload) || msg.Metadata[event.IDKey] != state.delivered.Metadata[event.IDKey] {
			return nil, consume(msg)
		}
		state.changed.Store(msg)
		delivered := state.delivered.Copy()
		delivered.SetContext(msg.Context())
		err := consume(delivered)
		if reason, dead := delivered.Metadata[ReasonKey]; dead {
			markPoisoned(msg, reason)
		}
		return nil, err
	}
}

// applyChanges repeats on the handler's message what asDelivered has undone. state may be nil.
func (state *messageState) applyChanges(msg *message.Message) {
	if state == nil || state.changed.Load() == nil {
		return
	}
	changed, before := state.changed.Load(), state.delivered.Metadata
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
