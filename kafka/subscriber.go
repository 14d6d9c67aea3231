package kafka

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/millrace-go/millrace/internal/base/naming"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/transport"
)

// initializeTimeout bounds SubscribeInitialize, which has no context.
const initializeTimeout = 30 * time.Second

// Subscriber receives messages from Kafka. It is safe for concurrent use.
//
// Within a partition, the messages of one key are delivered in order: each waits until the previous one is acked. Different keys
// are delivered at the same time, up to Parallelism. Records without a key have no order, unless Parallelism is 1. A nacked
// message is delivered again before the later messages of its key.
//
// The committed offset never passes a message that is not acked, so no message is skipped. Acked messages can follow a message
// that is slow, was nacked, or waits for its key. They are delivered again after a crash, or when the partition moves to another
// member. With Parallelism 1, an orderly hand-over repeats no acked message.
//
// If Kafka deleted records before they were read, reading continues at the first remaining record. The subscriber logs an error
// and calls SubscriberConfig.OnLost.
//
// A message's context carries the event.Delivery and the values of the context given to Subscribe. It ends when the message is
// acked or nacked, when its partition is lost, or when Close stops waiting for it. watermill-kafka's MessageKeyFromCtx and its
// siblings work with it too.
//
// A record that the Unmarshaler refuses is still delivered. The message has the raw value as payload, the readable headers as
// metadata, and a derived event_id. The error is in event.Delivery.Undecodable. Ack the message to continue. If the error is from
// event.RetryAfter, the record waits in its place instead, and is decoded again.
type Subscriber struct {
	hasKeyQueues
	hasDecoder
	config SubscriberConfig
	logger watermill.LoggerAdapter
	// defaultInFlight says that the user has not set MaxInFlight.
	defaultInFlight bool
	// parallelKeys says that the user has set Parallelism. Without it, the chain of a pipeline's Subscriber gets each partition in order.
	parallelKeys bool

	mu            sync.Mutex
	closed        bool
	closing       chan struct{}
	live          map[*groupSubscription]struct{}
	subscriptions sync.WaitGroup
}

type (
	hasKeyQueues = transport.KeyQueues
	hasDecoder   = transport.Decoding
)

var (
	_ message.Subscriber           = (*Subscriber)(nil)
	_ message.SubscribeInitializer = (*Subscriber)(nil)
)

// NewSubscriber makes a Subscriber. It does not connect.
func NewSubscriber(config SubscriberConfig, logger watermill.LoggerAdapter) (*Subscriber, error) {
	if logger == nil {
		logger = watermill.NopLogger{}
	}
	if err := config.ignored(); err != nil {
		logger.Error("A setting is ignored", err, nil)
	}
	unset, parallelKeys := config.MaxInFlight == 0, config.Parallelism > 1
	config.setDefaults()
	if err := config.Validate(); err != nil {
		return nil, fmt.Errorf("kafka: invalid SubscriberConfig: %w", err)
	}
	if config.InstanceID != "" && config.ConsumerGroup == "" { // not in Validate, because a pipeline adds the group later
		return nil, errors.New("kafka: invalid SubscriberConfig: InstanceID: needs a ConsumerGroup")
	}
	if config.RefuseForeignOffsets && offsetTable(config) == nil {
		return nil, errors.New("kafka: invalid SubscriberConfig: RefuseForeignOffsets: needs a ConsumerGroup, and an inbox.Store as OffsetStore")
	}
	s := &Subscriber{config: config, logger: logger, defaultInFlight: unset, parallelKeys: parallelKeys, closing: make(chan struct{}), live: map[*groupSubscription]struct{}{}}
	s.hasKeyQueues, s.hasDecoder = transport.KeyQueuesIn(s), transport.DecodingBy(s.decodeAgain, mayTransform(config.Unmarshaler))
	return s, nil
}

// Subscribe returns the messages of the topic. Each call joins the consumer group as a separate member. The subscription waits
// for a missing topic and retries unreachable brokers. Subscribe returns an error for an invalid topic name, and ErrClosed after
// Close. With an InstanceID, it refuses a topic whose earlier subscription has not ended.
//
// When ctx ends or you call Close, the subscription waits up to CloseTimeout for running handlers. It then commits, leaves the
// group and closes the channel.
func (s *Subscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	if err := naming.ValidateTopic(topic); err != nil {
		return nil, fmt.Errorf("kafka: subscribe: %w", err)
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, fmt.Errorf("kafka: subscribe to %q: %w", topic, ErrClosed)
	}
	for other := range s.live {
		if s.config.InstanceID != "" && other.topic == topic {
			return nil, fmt.Errorf("kafka: subscribe to %q: InstanceID %q has a subscription to it already", topic, s.config.InstanceID)
		}
	}
	sub, err := newSubscription(s, topic, transport.ConsumerOf(ctx, s))
	if err != nil {
		return nil, fmt.Errorf("kafka: subscribe to %q: %w", topic, err)
	}
	sub.subscribed = time.Now()
	s.live[sub] = struct{}{}
	s.subscriptions.Go(func() {
		defer close(sub.output) // last, so that the receiver can subscribe again
		sub.run(ctx, s.closing)
		s.mu.Lock()
		defer s.mu.Unlock()
		delete(s.live, sub)
	})
	return sub.output, nil
}

// Stats returns the progress on each assigned partition, sorted by topic and partition. It asks the brokers for the end offsets,
// and ctx limits that request. If some partitions get no answer, Stats returns the other partitions and an error.
// It also lists the partitions that wait for the OffsetStore, and those whose offsets are refused.
func (s *Subscriber) Stats(ctx context.Context) ([]PartitionStats, error) {
	s.mu.Lock()
	live := slices.Collect(maps.Keys(s.live))
	s.mu.Unlock()
	var all []PartitionStats
	var errs []error
	for _, sub := range live {
		if s.config.ConsumerGroup != "" {
			lasted, cause := sub.member.waited()
			transport.ReportJoin(ctx, transport.JoinWait{Topic: sub.topic, Lasted: lasted, Cause: cause})
		}
		stats, err := sub.stats(ctx)
		all = append(all, stats...)
		if err != nil {
			errs = append(errs, fmt.Errorf("kafka: stats of %q: %w", sub.topic, err))
		}
	}
	slices.SortFunc(all, func(a, b PartitionStats) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
	return all, errors.Join(errs...)
}

// SubscribeInitialize creates the topic if it does not exist.
func (s *Subscriber) SubscribeInitialize(topic string) error {
	if err := s.initialize(topic); err != nil {
		return fmt.Errorf("kafka: initialize %q: %w", topic, err)
	}
	return nil
}

func (s *Subscriber) initialize(topic string) error {
	if err := naming.ValidateTopic(topic); err != nil {
		return err
	}
	s.mu.Lock()
	closed := s.closed
	s.mu.Unlock()
	if closed {
		return ErrClosed
	}
	ctx, cancel := context.WithTimeout(context.Background(), initializeTimeout)
	defer cancel()
	client, err := kgo.NewClient(s.config.Connection.Options(s.logger)...)
	if err != nil {
		return err
	}
	defer client.Close()
	admin := kadm.NewClient(client)
	_, err = admin.CreateTopic(ctx, s.config.InitializePartitions, s.config.InitializeReplication, nil, topic)
	if err != nil && !errors.Is(err, kerr.TopicAlreadyExists) {
		return err
	}
	return backoff.Retry(ctx, func() (bool, error) {
		topics, err := admin.ListTopics(ctx, topic)
		if err != nil {
			return true, err
		}
		return true, topics[topic].Err // unknown until every broker has heard of it
	})
}

// Close stops fetching and waits up to CloseTimeout for running handlers. It then commits, leaves the groups and closes the
// channels. Messages that are still not acked are counted in the log and delivered again to the next subscriber. A second call
// waits for the first.
func (s *Subscriber) Close() error {
	s.mu.Lock()
	if !s.closed {
		s.closed = true
		close(s.closing)
	}
	s.mu.Unlock()
	s.subscriptions.Wait()
	return nil
}
