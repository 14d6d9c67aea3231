package delivery

// This file finds the broker's record behind a message: its topic, key, partition and offset.

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/transport"
)

// Locate returns where a message came from, and whether that includes a partition and an offset. It supports Millrace's subscribers and
// Watermill's Kafka subscriber. For other subscribers, it knows only the topic. An event from the log in PostgreSQL has a key and a time,
// but no offset either.
func Locate(ctx context.Context) (d event.Delivery, ok bool) {
	if d, ok = event.DeliveryFromContext(ctx); !ok {
		d, ok = stockKafkaDelivery(ctx)
	}
	if d.Topic == "" {
		d.Topic = message.SubscribeTopicFromCtx(ctx)
	}
	if d.Topic == "" {
		if topic, ok := ctx.Value(topicKey{}).(*string); ok {
			d.Topic = *topic
		}
	}
	hasPosition := d.Partition != transport.Nowhere || d.Offset != transport.Nowhere
	return d, ok && hasPosition
}

type topicKey struct{}

// WithTopic tells Locate the topic of a message that has passed no router. A pointer saves an allocation for each message.
func WithTopic(ctx context.Context, topic *string) context.Context {
	return context.WithValue(ctx, topicKey{}, topic)
}
