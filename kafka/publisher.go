package kafka

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
)

// Publisher sends messages to Kafka. A message counts as sent when every in-sync replica has acknowledged it. A Publisher is safe
// for concurrent use. To use it for several handlers of a router, give them [Publisher.Shared].
//
// Each partition has one send queue. The queue sends a chunk of messages as one record batch, and waits for the answer before it
// sends the next chunk. Later messages therefore never overtake a refused message.
type Publisher struct {
	config     PublisherConfig
	logger     watermill.LoggerAdapter
	client     *kgo.Client
	compressor kgo.Compressor
	calls      atomic.Uint64
	lookups    lookups
	sends      sends
	inspecting chan struct{} // a token for each topic that CheckKeys is reading

	// start runs a goroutine that Close waits for; cancel ends its context.
	start  func(run func(context.Context))
	cancel context.CancelFunc
	// resolving counts the goroutines that may still add messages to send queues. sending counts send queues and couriers.
	resolving, sending sync.WaitGroup

	mu      sync.RWMutex
	closed  bool
	closing sync.Once

	destinationsMu sync.Mutex
	destinations   map[string]*destination
	couriersMu     sync.Mutex
	couriers       map[route]*courier
	trackClients   []*kgo.Client
}

var _ message.Publisher = (*Publisher)(nil)

var errNilMessage = event.Permanent(fmt.Errorf("%w: the message is nil", event.ErrInvalid))

// errUsedAfterClose names the likely cause. Close cannot tell a router from the owner, so it ends the publisher for all users.
var errUsedAfterClose = fmt.Errorf("%w (a router closes a handler's publisher when that handler ends: "+
	"if handlers share this publisher, give them Publisher.Shared())", ErrClosed)

// NewPublisher returns a Publisher. It does not connect, so unreachable brokers show as errors of Publish and Produce.
func NewPublisher(config PublisherConfig, logger watermill.LoggerAdapter) (*Publisher, error) {
	if logger == nil {
		logger = watermill.NopLogger{}
	}
	config.setDefaults()
	if err := config.Validate(); err != nil {
		return nil, fmt.Errorf("kafka: invalid PublisherConfig: %w", err)
	}
	compressor, err := kgo.DefaultCompressor(codecs[config.Compression])
	if err != nil {
		return nil, fmt.Errorf("kafka: compression: %w", err)
	}
	client, err := newProduceClient(config.Connection, logger)
	if err != nil {
		return nil, fmt.Errorf("kafka: make client: %w", err)
	}
	p := &Publisher{
		config:       config,
		logger:       logger,
		client:       client,
		compressor:   compressor,
		sends:        sends{open: map[any]openSend{}},
		inspecting:   make(chan struct{}, inspectedAtOnce),
		destinations: map[string]*destination{},
		couriers:     map[route]*courier{},
	}
	p.lookups = lookups{publisher: p, addresses: map[int32]string{}}
	var ctx context.Context
	ctx, p.cancel = context.WithCancel(context.Background())
	p.start = func(run func(context.Context)) { go run(ctx) }
	return p, nil
}

// Publish sends the messages, in order for each partition. It returns when every message is acknowledged or has failed. If a
// message's context ends first, Publish stops waiting for that message, and its outcome is unknown. Without messages Publish does
// nothing. If a message is nil, Publish sends none and returns event.ErrInvalid.
//
// The error joins all failures and names their event_ids. It can match ErrUnknownTopic, ErrTopicDenied, ErrTooLarge (permanent)
// and ErrClosed. event.ErrNotAttempted marks a message that was not sent because an earlier message failed.
func (p *Publisher) Publish(topic string, messages ...*message.Message) error {
	if len(messages) == 0 {
		return nil
	}
	if i := slices.Index(messages, nil); i >= 0 {
		return fmt.Errorf("kafka: publish to %q: message %d: %w", topic, i+1, errNilMessage)
	}
	results := make([]chan error, len(messages))
	for i := range results {
		results[i] = make(chan error, 1)
	}
	items := p.items(topic, series{call: p.calls.Add(1)}, messages, (*message.Message).Context,
		func(i int, _ event.Receipt, err error) { results[i] <- err })
	p.submit(topic, items)

	var errs []error
	for i, msg := range messages {
		if err := wait(msg.Context(), results[i]); err != nil {
			errs = append(errs, fmt.Errorf("event %q: %w", items[i].eventID, err))
		}
	}
	if err := errors.Join(errs...); err != nil {
		return fmt.Errorf("kafka: publish to %q: %w", topic, err)
	}
	return nil
}

func wait(ctx context.Context, result <-chan error) error {
	select {
	case err := <-result:
		return err
	case <-ctx.Done():
	}
	select {
	case err := <-result:
		return err
	default:
		return fmt.Errorf("outcome unknown: %w", ctx.Err())
	}
}

// Produce queues the messages and returns without waiting for a broker. Make the calls for one topic one after another: their
// order is the order on each partition. The queues have no limit, so you must limit how much you queue.
//
// onResult is called once for each message, in order for each partition and concurrently for different partitions. It must return
// quickly, because its send queue waits. It runs inside Produce only if the publisher is closed.
//
// A failed message blocks its partition for its generation and all lower generations. Their queued and later messages are not
// sent and fail with event.ErrNotAttempted. To continue, raise the generation and send again from the first unacknowledged
// message. If ctx ends before a message is sent, the message fails with event.ErrNotAttempted and the cause.
//
// A permanent error (event.IsPermanent) concerns only its message: ErrTooLarge, an invalid topic name, or a record that the
// broker refused when sent alone. Any other error is not the message's fault, and the outcome may be unknown. Until a topic's
// partitions are known, each failure concerns the whole topic: ErrUnknownTopic, ErrTopicDenied, an error of
// PublisherConfig.CheckPartitions, or no answer from any broker.
func (p *Publisher) Produce(
	ctx context.Context,
	topic string,
	generation uint64,
	messages []*message.Message,
	onResult func(i int, receipt event.Receipt, err error),
) {
	if len(messages) == 0 {
		return
	}
	p.submit(topic, p.items(topic, series{generation: generation}, messages,
		func(*message.Message) context.Context { return ctx }, onResult))
}

// Partitions returns the partition count that the publisher uses for the topic. It asks the cluster if the count is unknown. The
// error can match ErrUnknownTopic, ErrTopicDenied, ErrClosed or the error of PublisherConfig.CheckPartitions.
func (p *Publisher) Partitions(ctx context.Context, topic string) (int32, error) {
	p.mu.RLock()
	closed := p.closed
	p.mu.RUnlock()
	if closed {
		return 0, fmt.Errorf("kafka: partitions of %q: %w", topic, ErrClosed)
	}
	d := p.destination(topic)
	p.sends.begin(d, topic) // a relay waits here before it sends a suspected event
	n, err := d.partitions(ctx)
	p.sends.end(d, err)
	if err != nil {
		return 0, fmt.Errorf("kafka: partitions of %q: %w", topic, err)
	}
	return n, nil
}

// Shared returns a view of the publisher whose Close does nothing. Give it to the handlers of a Watermill router, which closes a
// handler's publisher when that handler ends. Close the Publisher itself after the router has stopped.
func (p *Publisher) Shared() message.Publisher { return unclosable{p} }

type unclosable struct{ *Publisher }

func (unclosable) Close() error { return nil }

// Close refuses further messages and waits up to CloseTimeout for the queued ones. Messages that are still unsent then fail with
// event.ErrNotAttempted. When Close returns, every result has been reported. A second call waits for the first.
func (p *Publisher) Close() error {
	p.closing.Do(func() {
		p.mu.Lock()
		p.closed = true
		p.mu.Unlock()

		late := time.AfterFunc(p.config.CloseTimeout, p.cancel)
		defer late.Stop()
		p.resolving.Wait()
		p.destinationsMu.Lock()
		for _, d := range p.destinations {
			d.closeQueues()
		}
		p.destinationsMu.Unlock()
		p.sending.Wait()
		p.cancel()
		p.client.Close()
		p.lookups.close()
		for _, client := range p.trackClients {
			client.Close()
		}
	})
	return nil
}

// items marshals the messages. A message that fails becomes an item with an error, so it keeps its place in the order.
func (p *Publisher) items(
	topic string,
	s series,
	messages []*message.Message,
	contextOf func(*message.Message) context.Context,
	onResult func(int, event.Receipt, error),
) []item {
	now := time.Now()
	limit := min(p.config.MaxMessageBytes, p.config.MaxRequestBytes-p.config.overhead(topic))
	items := make([]item, len(messages))
	for i, msg := range messages {
		if msg == nil {
			items[i] = item{index: i, series: s, record: &kgo.Record{Context: contextOf(msg)}, unkeyed: true, err: errNilMessage, onResult: onResult}
			continue
		}
		it := item{index: i, series: s, eventID: msg.Metadata[event.IDKey], onResult: onResult}
		if it.eventID == "" {
			it.eventID = msg.UUID
		}
		it.record, it.err = p.record(topic, msg)
		_, own := p.config.Marshaler.(Marshaler)
		it.unkeyed = it.err != nil && !own
		if it.record.Timestamp.IsZero() {
			it.record.Timestamp = now
		}
		it.byClock = it.record.Timestamp.Sub(now).Abs() < time.Minute // a Marshaler may read the clock itself
		it.record.Context = contextOf(msg)
		it.body = bodySize(it.record)
		it.size = recordSize(it.body)
		if it.err == nil && batchOverhead+it.size > limit {
			it.err = event.Permanent(event.Classify(fmt.Errorf("%w: %d bytes, the limit is %d", ErrTooLarge, batchOverhead+it.size, limit), "too_large"))
		}
		items[i] = it
	}
	return items
}

// record returns a record even after an error. Its key puts the failed message into the right send queue, unless the user's
// Marshaler chooses other keys.
func (p *Publisher) record(topic string, msg *message.Message) (*kgo.Record, error) {
	record, err := marshal(p.config.Marshaler, topic, msg)
	if err == nil {
		record.Topic = topic
		return record, nil
	}
	unmarshaled := &kgo.Record{Topic: topic}
	if key, ok := event.Key(msg); ok {
		unmarshaled.Key = []byte(key)
	}
	return unmarshaled, event.Permanent(event.Classify(fmt.Errorf("marshal: %w", err), "invalid_record"))
}

func marshal(marshaler wkafka.Marshaler, topic string, msg *message.Message) (*kgo.Record, error) {
	if own, ok := marshaler.(Marshaler); ok {
		return own.record(topic, msg)
	}
	marshaled, err := marshaler.Marshal(topic, msg)
	if err != nil {
		return nil, err
	}
	return producerRecord(marshaled)
}

// submit queues the items without blocking. All waiting happens in goroutines that Close waits for.
func (p *Publisher) submit(topic string, items []item) {
	p.mu.RLock()
	if !p.closed {
		defer p.mu.RUnlock()
		p.destination(topic).submit(items)
		return
	}
	p.mu.RUnlock()
	for _, it := range items {
		it.refuse(fmt.Errorf("%w: %w", event.ErrNotAttempted, errUsedAfterClose))
	}
}

func (p *Publisher) destination(topic string) *destination {
	p.destinationsMu.Lock()
	defer p.destinationsMu.Unlock()
	d, ok := p.destinations[topic]
	if !ok {
		d = &destination{publisher: p, topic: topic, loading: make(chan struct{}, 1), queues: map[int32]*sendQueue{}}
		p.destinations[topic] = d
	}
	return d
}

// courier returns the courier for a broker and a track, and creates it on first use.
func (p *Publisher) courier(broker int32, track int) (*courier, error) {
	r := route{broker: broker, track: track}
	if track > 0 {
		r.address = p.lookups.address(broker)
	}
	p.couriersMu.Lock()
	defer p.couriersMu.Unlock()
	if c, ok := p.couriers[r]; ok {
		return c, nil
	}
	c := &courier{publisher: p, route: r, broker: p.client.Broker(int(broker)), ids: producerIDs{turn: make(chan struct{}, 1)}}
	if r.address != "" { // a client has only one connection to a broker for produce requests
		connection := p.config.Connection
		connection.Brokers = []string{r.address}
		client, err := newProduceClient(connection, p.logger)
		if err != nil {
			return nil, fmt.Errorf("broker %d: %w", broker, err)
		}
		c.broker, p.trackClients = client.SeedBrokers()[0], append(p.trackClients, client)
	}
	p.couriers[r] = c
	return c, nil
}

func newProduceClient(connection Connection, logger watermill.LoggerAdapter) (*kgo.Client, error) {
	return kgo.NewClient(append(connection.Options(logger), kgo.RequiredAcks(kgo.AllISRAcks()))...)
}
