package producer

// This file has the producer's entry points. Publish and Produce marshal each message into an item, and pass the items to the
// destination, which holds the state of their topic. doc.go shows the rest of the way.

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/transport"
)

// Config has the settings of kafka.PublisherConfig, with their defaults applied, and the functions that package kafka supplies.
type Config struct {
	// Connect returns a client for the broker at address, or for the whole cluster if address is empty.
	Connect func(address string) (*kgo.Client, error)
	// Record marshals a message. Even after an error it returns a record with a key, so that the failure blocks the right partition.
	Record func(topic string, msg *message.Message) (*kgo.Record, error)
	// OtherKeys says that a user's Marshaler chooses the keys. The key that Record returns with an error may then be wrong.
	OtherKeys bool
	// Partition chooses one of n partitions. It needs the outbox's partitioners in the record's context: see transport.Follow.
	Partition  func(r *kgo.Record, eventID string, n int) int32
	Compressor kgo.Compressor

	ClientID                                      string
	MaxMessageBytes, MaxRequestBytes, ChunkSize   int
	DeliveryTimeout, CloseTimeout, MetadataMaxAge time.Duration
	AllowAutoTopicCreation                        bool
	CheckPartitions                               func(topic string, partitions int32) error
}

// Producer owns the clients and goroutines of one publisher. It is safe for concurrent use.
type Producer struct {
	config  Config
	logger  watermill.LoggerAdapter
	client  *kgo.Client
	calls   atomic.Uint64 // numbers the calls of Publish: see series
	lookups lookups       // asks Kafka for the partitions and leaders of topics
	sends   sends         // tracks the waits for brokers, for Health

	// start runs a function in a new goroutine, with the context that all goroutines of the producer share. Before you call start, add
	// to a WaitGroup, so that Close waits for the goroutine.
	start func(run func(context.Context))
	// cancel ends the shared context.
	cancel context.CancelFunc
	// resolving counts the goroutines that may still add messages to send queues. sending counts send queues and senders.
	resolving, sending sync.WaitGroup

	mu      sync.RWMutex
	closed  bool
	closing sync.Once

	destinationsMu sync.Mutex
	destinations   map[string]*destination
	sendersMu      sync.Mutex
	senders        map[route]*brokerSender
	trackClients   []*kgo.Client // the extra clients that brokerSender has made for slow partitions; Close closes them
}

var errNilMessage = event.Permanent(fmt.Errorf("%w: the message is nil", event.ErrInvalid))

// errUsedAfterClose is the error for a message that arrives after Close. It names the likely cause: a Watermill router has closed a
// publisher that other handlers still use.
var errUsedAfterClose = fmt.Errorf("%w (a router closes a handler's publisher when that handler ends: "+
	"if handlers share this publisher, give them Publisher.Shared())", ErrClosed)

// New returns a Producer. It does not connect.
func New(config Config, logger watermill.LoggerAdapter) (*Producer, error) {
	client, err := config.Connect("")
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithCancel(context.Background())
	p := &Producer{
		config: config, logger: logger, client: client, sends: sends{open: map[any]openSend{}},
		start: func(run func(context.Context)) { go run(ctx) }, cancel: cancel,
		destinations: map[string]*destination{}, senders: map[route]*brokerSender{},
	}
	p.lookups = lookups{producer: p, addresses: map[int32]string{}}
	return p, nil
}

// Publish sends the messages and waits for their results. After a message fails, the call's later messages for the same partition are
// not sent.
func (p *Producer) Publish(topic string, messages []*message.Message) error {
	if len(messages) == 0 {
		return nil
	}
	if i := slices.Index(messages, nil); i >= 0 {
		return fmt.Errorf("message %d: %w", i+1, errNilMessage)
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
	return errors.Join(errs...)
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

// Produce queues the messages, and reports each result to onResult. kafka.Publisher.Produce explains generation.
func (p *Producer) Produce(ctx context.Context, topic string, generation uint64, messages []*message.Message, onResult func(int, event.Receipt, error)) {
	if len(messages) == 0 {
		return
	}
	p.submit(topic, p.items(topic, series{generation: generation}, messages,
		func(*message.Message) context.Context { return ctx }, onResult))
}

// Partitions returns the topic's partition count.
func (p *Producer) Partitions(ctx context.Context, topic string) (int32, error) {
	p.mu.RLock()
	closed := p.closed
	p.mu.RUnlock()
	if closed {
		return 0, ErrClosed
	}
	d := p.destination(topic)
	p.sends.begin(d, topic) // Health must see this wait too, because a relay may wait here before it sends
	n, err := d.partitions(ctx)
	p.sends.end(d, err)
	return n, err
}

// Close waits until every message has a result, and closes the clients.
func (p *Producer) Close() {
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
}

// items marshals the messages. A message that fails becomes an item with an error, so it keeps its place in the order.
func (p *Producer) items(
	topic string,
	s series,
	messages []*message.Message,
	contextOf func(*message.Message) context.Context,
	onResult func(int, event.Receipt, error),
) []item {
	now := time.Now()
	limit := min(p.config.MaxMessageBytes, p.config.MaxRequestBytes-p.config.overhead(topic))
	items := make([]item, len(messages))
	var unplaced error // why the outbox's partitioner is unknown
	for i, msg := range messages {
		if msg == nil {
			items[i] = item{index: i, series: s, record: &kgo.Record{Context: contextOf(msg)}, unkeyed: true, err: errNilMessage, onResult: onResult}
			continue
		}
		it := item{index: i, series: s, eventID: msg.Metadata[event.IDKey], onResult: onResult}
		if it.eventID == "" {
			it.eventID = msg.UUID
		}
		it.record, it.err = p.config.Record(topic, msg)
		it.unkeyed = it.err != nil && p.config.OtherKeys
		if it.record.Timestamp.IsZero() {
			it.record.Timestamp = now
		}
		it.byClock = it.record.Timestamp.Sub(now).Abs() < time.Minute // a Marshaler may read the clock itself
		it.record.Context = contextOf(msg)
		if unplaced == nil {
			it.record.Context, unplaced = transport.Follow(it.record.Context, topic)
		}
		if unplaced != nil {
			it.err, it.unkeyed = unplaced, true
		}
		it.lease = transport.LeaseOf(it.record.Context)
		it.body = bodySize(it.record)
		it.size = recordSize(it.body)
		if it.err == nil && batchOverhead+it.size > limit {
			it.err = event.Permanent(event.Classify(fmt.Errorf("%w: %d bytes, the limit is %d: to allow more, raise max.message.bytes "+
				"of the topic and of its dead-letter topic (TOPIC.dlq by default) or poison topic, "+
				"and then MaxMessageBytes (kafka.max_message_bytes), and MaxRequestBytes if you have set it", ErrTooLarge, batchOverhead+it.size, limit), "too_large"))
		}
		items[i] = it
	}
	return items
}

// submit queues the items without blocking. All waiting happens in goroutines that Close waits for.
func (p *Producer) submit(topic string, items []item) {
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

func (p *Producer) destination(topic string) *destination {
	p.destinationsMu.Lock()
	defer p.destinationsMu.Unlock()
	d, ok := p.destinations[topic]
	if !ok {
		d = &destination{producer: p, topic: topic, loading: make(chan struct{}, 1), queues: map[int32]*sendQueue{}}
		p.destinations[topic] = d
	}
	return d
}

// brokerSender returns the sender for one connection to a broker, and creates it on first use. tier chooses the connection: higher
// tiers have longer timeouts, for slow partitions (see tierTimeouts).
func (p *Producer) brokerSender(broker int32, tier int) (*brokerSender, error) {
	r := route{broker: broker, tier: tier}
	if tier > 0 {
		r.address = p.lookups.address(broker)
	}
	p.sendersMu.Lock()
	defer p.sendersMu.Unlock()
	if c, ok := p.senders[r]; ok {
		return c, nil
	}
	c := &brokerSender{producer: p, route: r, broker: p.client.Broker(int(broker)), ids: producerIDs{lock: make(chan struct{}, 1)}}
	if r.address != "" { // a client has only one connection to a broker for produce requests
		client, err := p.config.Connect(r.address)
		if err != nil {
			return nil, fmt.Errorf("broker %d: %w", broker, err)
		}
		c.broker, p.trackClients = client.SeedBrokers()[0], append(p.trackClients, client)
	}
	p.senders[r] = c
	return c, nil
}
