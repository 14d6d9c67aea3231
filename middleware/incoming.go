package middleware

import (
	"context"
	"crypto/sha256"
	"encoding/binary"
	"encoding/hex"
	"errors"
	"fmt"
	"maps"
	"slices"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/inbox"
)

// ErrMissingEventID means that a record has no event_id, and deriving one is impossible or forbidden by Dedup.RequireEventID. The
// error is permanent.
var ErrMissingEventID = errors.New("missing event_id")

// incoming converts a message to an inbox.Event; identify supplies the ID. The consumer comes from the replayed row, the
// configuration or the handler's name, in that order.
func incoming(msg *message.Message, consumer string) (inbox.Event, error) {
	ctx := msg.Context()
	e := inbox.Event{Consumer: consumer, Payload: msg.Payload, Headers: msg.Metadata, Attempts: attempt(ctx)}
	if e.Consumer == "" {
		e.Consumer = message.HandlerNameFromCtx(ctx)
	}
	if replayed, ok := inbox.ReplayedFromContext(ctx); ok {
		e.Consumer, e.ID, e.Replayed, e.Claim = replayed.Consumer, replayed.EventID, true, replayed.Claim
	}
	e.Delivery, e.HasDelivery = delivery(ctx)
	if !e.Replayed && isReturned(msg.Metadata, e.Delivery.Topic) {
		e.Returned = inbox.Returned{RecordID: msg.Metadata[event.IDKey], Own: msg.Metadata[ConsumerPoisonedKey] == e.Consumer}
		e.Headers = restoreOriginal(msg.Metadata)
	}
	if !e.HasDelivery { // other brokers have no record key, but a parked event must block the later events of its key
		if key, ok := event.Key(&message.Message{Metadata: e.Headers}); ok {
			e.Delivery.Key = []byte(key)
		}
	}
	if err := inbox.ValidateConsumer(e.Consumer); err != nil {
		return inbox.Event{}, fmt.Errorf("middleware: %w: set Consumer: %w", inbox.ErrInfrastructure, err)
	}
	return e, nil
}

// delivery returns where the message came from. It supports Millrace's subscribers and Watermill's Kafka subscriber. For other
// subscribers, it returns only the topic, and false.
func delivery(ctx context.Context) (d event.Delivery, ok bool) {
	if d, ok = event.DeliveryFromContext(ctx); !ok {
		d, ok = stockKafkaDelivery(ctx)
	}
	if d.Topic == "" {
		d.Topic = message.SubscribeTopicFromCtx(ctx)
	}
	return d, ok
}

// identify returns the id of the replayed row, the event_id, or an id derived from the delivery, in that order.
func identify(e inbox.Event) (string, error) {
	switch id := e.Headers[event.IDKey]; {
	case e.Replayed:
		return e.ID, nil
	case id != "":
		return id, event.ValidateID(id)
	case e.HasDelivery:
		return event.DeriveID(e.Delivery, e.Payload), nil
	}
	return "", fmt.Errorf("%w, and the message has no topic, partition and offset to derive an id from", ErrMissingEventID)
}

// buryID returns the id for a dead letter's row. If the event_id cannot be stored or belongs to another event, buryID derives an
// id. The derived id is the same for every delivery of the record.
func buryID(e inbox.Event, uuid string, cause error) string {
	id, err := identify(e)
	switch {
	case errors.Is(cause, inbox.ErrPayloadMismatch):
		return "mismatch:" + digest(id, string(e.Payload))
	case err == nil:
		return id
	case e.HasDelivery:
		return event.DeriveID(e.Delivery, e.Payload)
	}
	parts := []string{uuid, string(e.Payload)}
	for _, name := range slices.Sorted(maps.Keys(e.Headers)) {
		parts = append(parts, name, e.Headers[name])
	}
	return "unidentified:" + digest(parts...)
}

func digest(parts ...string) string {
	h := sha256.New()
	for _, part := range parts {
		var n [8]byte
		binary.BigEndian.PutUint64(n[:], uint64(len(part)))
		h.Write(n[:])
		h.Write([]byte(part))
	}
	return hex.EncodeToString(h.Sum(nil)[:16])
}
