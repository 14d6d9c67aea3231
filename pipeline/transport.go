package pipeline

import (
	"context"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Transport is any broker that has a Watermill publisher and subscriber, such as NATS JetStream, RabbitMQ or Redis Streams.
// docs/guides/other-brokers.md says what to set on each. The pipeline refuses the settings of Watermill's publishers and subscribers
// that are known to lose events.
//
// Once Open or New has succeeded, the pipeline owns the publisher and the subscribers, also with ConsumeOnly. When the relay and all
// handlers have stopped, it closes the subscribers and then the publisher, and waits up to 5 s for that. So they may share a client.
// If Open or New fails, the publisher stays open, and you can try again with it.
//
// Listen, StartNewest and StartAt are refused. A consumer's Parallelism and Batch are upper limits, because your subscriber decides how
// many messages it delivers at once. The pipeline cannot see a consumer's lag: read it from your broker's metrics.
type Transport struct {
	// Publisher sends the relay's events. It is required, except with ConsumeOnly.
	//
	// Publish must return nil only after the broker has stored the message, or events are lost. router.Config.Publisher says how the
	// relay treats its errors.
	Publisher message.Publisher

	// Subscriber is called once for each consumer, when you add the consumer, and its result reads all of that consumer's topics.
	// Its error is returned to you. A process without consumers needs no Subscriber.
	//
	// Each consumer needs its own durable subscription, shared by all its processes. The broker must repeat a message until it is
	// acknowledged. Events of a key take effect in order only if the subscriber delivers them one after the other.
	//
	// If Subscribe fails, as when the broker is down at the start, or if its channel closes, the pipeline logs that, and subscribes again
	// every few seconds. Health and /readyz fail meanwhile.
	Subscriber func(consumer string) (message.Subscriber, error)

	// Ping asks whether the broker answers. Health and /readyz call it, possibly at the same time, and fail if it fails, panics or takes
	// more than 2 s. Its error goes to Health and to the log, but not into the answer of /readyz.
	//
	// Without Ping, /readyz usually passes in an outage, because most subscribers keep their channels open while they reconnect. Health
	// then fails only once the relay has an event that it cannot send. Leave Ping nil if your service must get requests during an
	// outage: their events wait in the outbox.
	Ping func(ctx context.Context) error

	// MaxMessageBytes is the size of the largest message that the broker takes. Publishing a larger event fails, and a dead-letter
	// record is cut to fit. Default: that of outbox.PublisherConfig.MaxRecordBytes, about 1 MiB.
	MaxMessageBytes int
}
