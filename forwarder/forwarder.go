package forwarder

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/outbox"
)

// Config configures a Forwarder. The zero value is ready for use.
type Config struct {
	// Outbox configures the reading side: leases, batches, limits.
	Outbox outbox.SubscriberConfig

	// Topic is the name under which the router's logs and metrics show the batches. It is not a Kafka topic. The default is
	// "outbox".
	Topic string

	// Middlewares wrap the publishing of each event. They see the event as it was written to the outbox.
	//
	// With any middleware, events are sent one by one and each waits for the broker. Expect a few thousand events a second
	// instead of tens of thousands. If a middleware returns nil without calling its handler, the event stays unsent and is tried
	// again.
	Middlewares []message.HandlerMiddleware

	// Tracer records each send. Unlike Middlewares, it keeps the batches. The default is nil: the relay records nothing, and still
	// forwards each event's trace context.
	Tracer event.Tracer

	// Router is your own router, which then starts and stops the forwarder. A router can run only one forwarder, because
	// Watermill gives the handler a fixed name. If Router is nil, the forwarder creates a router.
	Router *message.Router
}

func (c *Config) setDefaults() {
	if c.Topic == "" {
		c.Topic = "outbox"
	}
}

// Validate returns an error that names every invalid field.
func (c Config) Validate() error {
	c.setDefaults()
	var errs []error
	if err := c.Outbox.Validate(); err != nil {
		errs = append(errs, fmt.Errorf("Outbox: %w", err))
	}
	for n, m := range c.Middlewares {
		if m == nil {
			errs = append(errs, fmt.Errorf("Middlewares[%d] is nil", n))
		}
	}
	return errors.Join(errs...)
}

// Forwarder relays the outbox to a publisher.
type Forwarder struct {
	component  *forwarder.Forwarder
	subscriber *outbox.Subscriber
	publisher  *carrierPublisher
	ownRouter  bool
	closed     atomic.Bool
}

// NewForwarder returns a forwarder that sends the events of db to publisher. It fails if config is invalid or publisher is nil.
// The logger may be nil.
//
// Any message.Publisher works and gets one event at a time. A [Producer], such as kafka.Publisher, gets whole batches and reports
// the partition and offset of each event. Close the publisher yourself, after the forwarder has stopped.
func NewForwarder(db *sql.DB, publisher message.Publisher, config Config, logger watermill.LoggerAdapter) (*Forwarder, error) {
	config.setDefaults()
	if err := config.Validate(); err != nil {
		return nil, fmt.Errorf("forwarder: invalid Config: %w", err)
	}
	if publisher == nil {
		return nil, errors.New("forwarder: publisher is nil")
	}
	if logger == nil {
		logger = watermill.NopLogger{}
	}
	subscriber, err := outbox.NewBatchSubscriber(db, config.Outbox, logger)
	if err != nil {
		return nil, fmt.Errorf("forwarder: %w", err)
	}
	if broker, ok := publisher.(partitioned); ok {
		subscriber.SetBrokerCheck(func(ctx context.Context, topic string) error {
			_, err := broker.Partitions(ctx, topic)
			return err
		})
	}
	carriers := newCarrierPublisher(subscriber, publisher, config.Middlewares)
	carriers.tracer = config.Tracer
	component, err := forwarder.NewForwarder(subscriber, carriers, logger, forwarder.Config{
		ForwarderTopic: config.Topic, Router: config.Router, CloseTimeout: subscriber.CloseBound(),
	})
	if err != nil {
		return nil, fmt.Errorf("forwarder: %w", err)
	}
	return &Forwarder{component: component, subscriber: subscriber, publisher: carriers, ownRouter: config.Router == nil}, nil
}

// Run relays until ctx ends or Close is called. If you set Config.Router, do not call Run: run that router instead.
func (f *Forwarder) Run(ctx context.Context) error {
	err := f.component.Run(ctx)
	if err == nil || f.closed.Load() && errors.Is(err, outbox.ErrClosed) { // Close was called before Run.
		return nil
	}
	return fmt.Errorf("forwarder: %w", err)
}

// Running returns a channel that is closed when the forwarder has started.
func (f *Forwarder) Running() chan struct{} { return f.component.Running() }

// RunOnce relays at most limit events that are already committed and pending, and tries each once. It returns the number of
// events that the broker acknowledged and that have a receipt. See [outbox.Subscriber.RunOnce] for its errors. You can call it
// instead of Run or while Run is running.
func (f *Forwarder) RunOnce(ctx context.Context, limit int) (sent int, err error) {
	return f.subscriber.RunOnce(ctx, limit, func(carrier *message.Message) error {
		return f.publisher.Publish("", carrier)
	})
}

// Stats returns the relay's counts so far.
func (f *Forwarder) Stats() outbox.Stats { return f.subscriber.Stats() }

// Close stops the relay, settles the events in flight and releases the shards. If you set Config.Router, closing that router does
// the same.
func (f *Forwarder) Close() error {
	f.closed.Store(true)
	var err error
	if f.ownRouter {
		select {
		case <-f.Running():
			err = f.component.Close()
		default: // Closing a router that never ran would wait for its handlers.
		}
	}
	if err = errors.Join(err, f.subscriber.Close()); err != nil {
		return fmt.Errorf("forwarder: %w", err)
	}
	return nil
}

// partitioned is a publisher that can ask the broker about a topic without sending an event, such as kafka.Publisher.
type partitioned interface {
	Partitions(ctx context.Context, topic string) (int32, error)
}

// Producer is a publisher that takes a batch and reports the broker's answer to each message. kafka.Publisher implements it.
type Producer interface {
	message.Publisher

	// Produce accepts the messages in order and returns. It is never called concurrently for one topic.
	//
	// Produce must call onResult once for each message, with the broker's receipt or with an error. An error marked by
	// event.Permanent means that the broker will never accept the message. event.ErrNotAttempted means that the message was not
	// sent. After any other error, the message may have been sent.
	//
	// After a message fails, no later message with the same key may be sent. A producer may apply this rule to the whole
	// partition. It refuses these messages with event.ErrNotAttempted, also in later calls, until a call has a higher generation.
	//
	// ctx ends when the caller loses the right to send. Messages that were not handed to the broker by then are not attempted.
	Produce(ctx context.Context, topic string, generation uint64, msgs []*message.Message, onResult func(i int, receipt event.Receipt, err error))
}
