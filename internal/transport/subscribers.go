package transport

import (
	"context"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/consumer/activity"
	"github.com/millrace-go/millrace/internal/consumer/roster"
)

// Nowhere is the partition and the offset of an event on a broker that has neither.
const Nowhere = -1

// Consumer is what Millrace's router tells one of Millrace's subscribers at Subscribe. The zero value stands for any other caller.
type Consumer struct {
	// Taker is nil unless the consumer takes slices.
	Taker Taker
	// Activity says what the consumer is doing, for BusyUntil in the subscriber's stats.
	Activity *activity.Consumer
	// Timeout limits one attempt or call.
	Timeout time.Duration
	// Process lets the inbox's subscriber leave the events that only another process has a route for, and lets its claims end
	// with the process.
	Process *roster.Process
	// Workers is the same for both subscribers of a topic. It is nil if parked events borrow no worker.
	Workers *Workers
	// TopicPermit is the same for both subscribers of a topic. It is nil unless the handler may rely on running alone.
	TopicPermit *TopicPermit
	// UsersRouter says that the messages go to a user's router. Its middleware and handlers may rely on the order of a partition, and
	// on no other process having their message.
	UsersRouter bool
	// NoTransaction says that the handlers hold no connection, and also get a record whose event_id no inbox row can have.
	NoTransaction bool
	// Decoder lets the inbox's subscriber decode a record as the broker's subscriber does. It may be nil.
	Decoder Decoder
	// Transforms tells the inbox's subscriber that the broker's subscriber may have decrypted the stored events.
	Transforms bool
	// Undecoded is the same for both subscribers of a topic. It may be nil.
	Undecoded Undecoded
}

// IsOwn reports whether the messages go to a consumer that Millrace's router has declared.
func (c Consumer) IsOwn() bool { return c.Process != nil }

type consumerKey struct{}

type addressed struct {
	to       message.Subscriber
	consumer Consumer
}

// Subscribe subscribes on behalf of the consumer. A subscriber that is wrapped by the given one does not learn of the consumer,
// because slices would bypass the wrapper.
func (c Consumer) Subscribe(ctx context.Context, subscriber message.Subscriber, topic string) (<-chan *message.Message, error) {
	return subscriber.Subscribe(context.WithValue(ctx, consumerKey{}, addressed{subscriber, c}), topic)
}

// ConsumerOf returns the consumer that has called Subscribe of subscriber, which must be a pointer.
func ConsumerOf(ctx context.Context, subscriber message.Subscriber) Consumer {
	if a, _ := ctx.Value(consumerKey{}).(addressed); a.to == subscriber {
		return a.consumer
	}
	return Consumer{}
}

// KeyQueues is embedded in each subscriber that is built on package keyqueue. Such a subscriber offers slices, and lets messages step aside.
type KeyQueues struct{ subscriber message.Subscriber }

// KeyQueuesIn returns the value for the subscriber that embeds it.
func KeyQueuesIn(subscriber message.Subscriber) KeyQueues { return KeyQueues{subscriber} }

func (c KeyQueues) embeddedIn() message.Subscriber { return c.subscriber }

// HasKeyQueues reports whether the subscriber is built on package keyqueue. It is false for a user's wrapper, also for one that embeds
// such a subscriber: a wrapper must see each message, and may await each ack.
func HasKeyQueues(subscriber message.Subscriber) bool {
	keyQueues, ok := subscriber.(interface{ embeddedIn() message.Subscriber })
	return ok && keyQueues.embeddedIn() == subscriber
}

// HealthOf returns the error of a publisher's or subscriber's method Health, if it has one.
func HealthOf(part any) error {
	if reporter, ok := part.(interface{ Health() error }); ok {
		return reporter.Health()
	}
	return nil
}
