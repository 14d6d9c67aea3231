package forwarder

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/components/forwarder"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/internal/transport/lossy"
	"github.com/millrace-go/millrace/outbox"
)

// Config configures a Forwarder. The zero value is ready for use.
type Config struct {
	// Outbox configures the reading side: leases, batches, limits.
	Outbox outbox.SubscriberConfig

	// Topic is the name under which the router's logs and metrics show the batches. It is not a Kafka topic. The default is
	// "outbox".
	Topic string

	// Parallelism is how many keys of a topic the relay sends at the same time through a Watermill publisher. Try 64 if the relay
	// lags. The publisher and Middlewares must then be safe for concurrent use. The default is 1.
	//
	// The publisher gets each key's events in order, and events without a key in any order. On Kafka, it must partition by event.Key.
	// If a parallel send fails, the relay sends that event and the rest of its batch one by one, also in RunOnce. The failed send
	// counts as no attempt, but can leave a duplicate.
	//
	// With a [Producer], such as kafka.Publisher, the relay ignores the setting and logs that, also if you set Middlewares.
	Parallelism int

	// Middlewares wrap the publishing of each event. They see the event as it was written to the outbox.
	//
	// With any middleware, a Producer gets events one by one, and each waits for the broker. Expect a few thousand
	// events a second instead of tens of thousands. If a middleware returns nil without calling its handler, the event stays
	// unsent and is tried again.
	Middlewares []message.HandlerMiddleware

	// Tracer records each send. Unlike Middlewares, it keeps the batches. The default is nil: the relay records nothing, and still
	// forwards each event's trace context.
	Tracer event.Tracer

	// PackMetadata sends all metadata as a JSON object in the key "millrace_metadata", for brokers that allow few attributes, such
	// as SNS and SQS. The publisher then sees at most three more keys: event_id, event_type, and partition_key or else aggregate_id.
	// Middlewares and Tracer see the event unpacked. Default: false.
	//
	// Consumers need no setting, because middleware.Trace, DeadLetter and Dedup unpack. Upgrade them before you set this.
	PackMetadata bool

	// Router is your own router, which then starts and stops the forwarder. It can run several forwarders, for example one for
	// each database or schema. Add them from one goroutine, before it runs. If Router is nil, the forwarder creates a router.
	Router *message.Router

	// HandlerName is the forwarder's name on the router. The default is "events_forwarder", with "_2", "_3" and so on if the name
	// is taken. Set it if you add Watermill's own forwarder to the router afterwards, because that one has the same default.
	HandlerName string
}

// componentHandler is the name that Watermill's forwarder component gives its handler by default.
const componentHandler = "events_forwarder"

func (c *Config) setDefaults() {
	c.Topic = cmp.Or(c.Topic, "outbox")
}

// Validate returns an error that names every invalid field.
func (c Config) Validate() error {
	c.setDefaults()
	var errs []error
	if err := c.Outbox.Validate(); err != nil {
		errs = append(errs, fmt.Errorf("Outbox: %w", err))
	}
	if c.Parallelism < 0 {
		errs = append(errs, fmt.Errorf("Parallelism %d is negative", c.Parallelism))
	}
	for n, m := range c.Middlewares {
		if m == nil {
			errs = append(errs, fmt.Errorf("Middlewares[%d] is nil", n))
		}
	}
	return errors.Join(errs...)
}

// validateForLog refuses what cannot work if PostgreSQL is the broker.
func (c Config) validateForLog(schema string) error {
	const reason = "PostgreSQL is the broker, so consumers read each event as the outbox has it"
	var errs []error
	if len(c.Middlewares) > 0 {
		errs = append(errs, errors.New("Middlewares: "+reason+": change events where you write or handle them"))
	}
	if c.PackMetadata {
		errs = append(errs, errors.New("PackMetadata: "+reason+": remove it"))
	}
	if own := cmp.Or(c.Outbox.Schema, outbox.DefaultSchema); own != schema {
		errs = append(errs, fmt.Errorf("Outbox.Schema: %q differs from the broker's schema %q", own, schema))
	}
	return errors.Join(errs...)
}

// Forwarder relays the outbox to a publisher.
type Forwarder struct {
	router     *message.Router
	subscriber *outbox.Subscriber
	publisher  *batchPublisher
	ownRouter  bool
	closed     atomic.Bool
}

// NewForwarder returns a forwarder that sends the events of db to publisher. It fails if config is invalid or publisher is nil.
// It also fails if one of Watermill's publishers has a setting that is known to lose events. With a nil logger, the forwarder logs nothing.
//
// Any message.Publisher works and gets one event per call. A [Producer], such as kafka.Publisher, gets whole batches and reports
// the partition and offset of each event. Close the publisher yourself, after the forwarder has stopped.
//
// With kafka.Publisher, the outbox stores its partitioners and its Kafka cluster. A relay of another cluster sends nothing, until you
// run "millrace outbox confirm --cluster ID".
func NewForwarder(db *sql.DB, publisher message.Publisher, config Config, logger watermill.LoggerAdapter) (*Forwarder, error) {
	config.setDefaults()
	if err := config.Validate(); err != nil {
		return nil, fmt.Errorf("forwarder: invalid Config: %w", err)
	}
	if publisher == nil {
		return nil, errors.New("forwarder: publisher is nil")
	}
	if err := lossy.CheckPublisher(publisher); err != nil {
		return nil, fmt.Errorf("forwarder: %w", err)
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
			_, err := broker.Partitions(transport.OnlyLook(ctx), topic)
			return err
		})
	}
	if log, ok := publisher.(appender); ok {
		if err := config.validateForLog(log.LogSchema()); err != nil {
			return nil, fmt.Errorf("forwarder: invalid Config: %w", err)
		}
		subscriber.SendToLog()
	}
	sender := newBatchPublisher(subscriber, publisher, config.Middlewares)
	sender.tracer, sender.logger, sender.pack = config.Tracer, logger, config.PackMetadata
	if _, batches := publisher.(Producer); !batches {
		sender.parallelism = config.Parallelism
	} else if config.Parallelism > 1 {
		logger.Error("A setting is ignored", errors.New("the relay's Parallelism is ignored, because it works only with a Watermill publisher: remove it"), nil)
	}
	schema := cmp.Or(config.Outbox.Schema, outbox.DefaultSchema)
	sender.wrapped = &wrappedKafka{db: db, schema: schema, seen: map[string]bool{}}
	if own, ok := publisher.(transport.Clustered); ok {
		sender.destination = &kafkaDestination{kafka: transport.KafkaOf(own), db: db, schema: schema, logger: logger, deciding: make(chan struct{}, 1)}
		transport.SetKafka(subscriber, sender.destination.kafka, sender.destination.admit)
	}
	checker, isKafka := publisher.(keyChecker)
	if isKafka {
		sender.system = "kafka"
	}
	sender.move = &moveCheck{broker: checker, destination: sender.destination, db: db, schema: schema, logger: logger, verdicts: map[string]keyVerdict{}}
	router, err := route(subscriber, sender, config, logger)
	if err != nil {
		return nil, fmt.Errorf("forwarder: %w", err)
	}
	return &Forwarder{router: router, subscriber: subscriber, publisher: sender, ownRouter: config.Router == nil}, nil
}

// route adds Watermill's forwarder component to a router under a free name, and returns that router.
func route(in *outbox.Subscriber, out message.Publisher, config Config, logger watermill.LoggerAdapter) (router *message.Router, err error) {
	if router = config.Router; router == nil {
		if router, err = message.NewRouter(message.RouterConfig{CloseTimeout: in.CloseBound()}, logger); err != nil {
			return nil, err
		}
	}
	name, taken := cmp.Or(config.HandlerName, componentHandler), router.Handlers()
	for n := 2; taken[name] != nil; n++ {
		if config.HandlerName != "" {
			return nil, fmt.Errorf("HandlerName: the router already has a handler %q: choose another name", name)
		}
		name = fmt.Sprintf("%s_%d", componentHandler, n)
	}
	_, err = forwarder.NewForwarder(in, out, logger, forwarder.Config{
		Router: router, HandlerName: name, ForwarderTopic: config.Topic,
		Marshaler: forwarder.DefaultMarshaler{}, // batch messages are always JSON, whichever marshaler the user's own envelopes have
	})
	return router, err
}

// Run relays until ctx ends or Close is called. If you set Config.Router, do not call Run: run that router instead.
func (f *Forwarder) Run(ctx context.Context) error {
	err := f.router.Run(ctx)
	if err == nil || f.closed.Load() && errors.Is(err, outbox.ErrClosed) { // Close was called before Run.
		return nil
	}
	return fmt.Errorf("forwarder: %w", err)
}

// Running returns a channel that is closed when the forwarder has started.
func (f *Forwarder) Running() chan struct{} { return f.router.Running() }

// RunOnce relays at most limit events that are already committed and pending, and tries each once. It returns the number of
// events that the broker acknowledged and that have a receipt. See [outbox.Subscriber.RunOnce] for its errors. You can call it
// instead of Run or while Run is running.
//
// With one of Watermill's publishers, a single try cannot tell a refusal from an outage. RunOnce then sends no later events of the
// refused event's topic, until you run "millrace outbox discard ID".
func (f *Forwarder) RunOnce(ctx context.Context, limit int) (sent int, err error) {
	return f.subscriber.RunOnce(ctx, limit, func(msg *message.Message) error {
		return f.publisher.Publish("", msg)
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
			err = f.router.Close()
		default: // Closing a router that never ran would wait for its handlers.
		}
	}
	if err = errors.Join(err, f.subscriber.Close()); err != nil {
		return fmt.Errorf("forwarder: %w", err)
	}
	return nil
}

// appender is pgbroker.Publisher, or a type that embeds it.
type appender interface{ LogSchema() string }

// partitioned is a publisher that can ask the broker about a topic without sending an event, such as kafka.Publisher.
type partitioned interface {
	Partitions(ctx context.Context, topic string) (int32, error)
}

// Producer is a publisher that takes a batch and reports the broker's answer to each message. kafka.Publisher implements it.
type Producer interface {
	message.Publisher

	// Produce accepts the messages in order and returns. A forwarder never calls it concurrently for one topic.
	//
	// Produce must call onResult once for each message, with the broker's receipt or with an error. An error marked by
	// event.Permanent means that the broker will never accept the message. event.ErrNotAttempted means that the message was not
	// sent. After any other error, the message may have been sent.
	//
	// After a message fails, no later message with the same key may be sent. A producer may apply this rule to the whole
	// partition. It refuses these messages with event.ErrNotAttempted, also in later calls, until a call has a higher generation.
	//
	// ctx ends when the caller loses the right to send. Messages that were not handed to the broker by then are not attempted.
	// Begin no retry after that, because another relay may have sent newer events of the same keys.
	Produce(ctx context.Context, topic string, generation uint64, msgs []*message.Message, onResult func(i int, receipt event.Receipt, err error))
}
