// Package jetstream connects a pipeline to NATS JetStream.
//
// Each topic has a stream on disk. Each consumer has a durable JetStream consumer, which delivers one message at a time.
package jetstream

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	watermillnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/pipeline"
)

const (
	// MaxAge is how long a stream keeps a message, even an unread one. Use it as Upkeep.Retention.TopicRetention.
	MaxAge = 7 * 24 * time.Hour

	// ackWait must outlast your slowest handler with its retries. After it, another process gets the same message, and with
	// NoTransaction runs the handler again. It is also how long a process that ends during a delivery delays its consumer.
	ackWait = 30 * time.Second

	headerRoom = 4 << 10 // for the separators of NATS headers, which the outbox does not count
)

// Connect creates a stream for each key of topics. An existing stream keeps its settings, also its MaxAge: check that it is on
// disk and drops no unread message.
func Connect(url string, topics map[string][]string, logger watermill.LoggerAdapter) (_ *pipeline.Transport, err error) {
	conn, err := nats.Connect(url, nats.MaxReconnects(-1)) // by default, the client gives up after 60 attempts
	if err != nil {
		return nil, fmt.Errorf("connect to NATS: %w", err)
	}
	defer func() {
		if err != nil {
			conn.Close()
		}
	}()
	js, err := conn.JetStream()
	if err != nil {
		return nil, err
	}
	for topic := range topics {
		_, err = js.AddStream(&nats.StreamConfig{
			Name: name(topic), Subjects: []string{topic}, Storage: nats.FileStorage, MaxAge: MaxAge, Discard: nats.DiscardNew,
		})
		if err != nil && !errors.Is(err, nats.ErrStreamNameAlreadyInUse) {
			return nil, fmt.Errorf("create the stream of topic %s: %w", topic, err)
		}
	}
	stock, err := watermillnats.NewPublisherWithNatsConn(conn, watermillnats.PublisherPublishConfig{
		Marshaler: &marshaler{}, SubjectCalculator: watermillnats.DefaultSubjectCalculator,
	}, logger)
	if err != nil {
		return nil, err
	}
	return &pipeline.Transport{
		Publisher: publisher{stock},
		Subscriber: func(consumer string) (message.Subscriber, error) {
			return newSubscriber(js, url, name(consumer), logger)
		},
		MaxMessageBytes: int(conn.MaxPayload()) - headerRoom,
		Ping: func(ctx context.Context) error {
			if !conn.IsConnected() { // a request would wait
				return nats.ErrDisconnected
			}
			_, err := js.AccountInfo(nats.Context(ctx))
			return err
		},
	}, nil
}

// name replaces dots, which JetStream does not allow in the names of streams and consumers.
func name(s string) string { return strings.ReplaceAll(s, ".", "~") }

// ensureDurable creates a durable consumer, or adapts an existing one, which keeps its position. If a subscription created the durable
// instead, the client would delete it at every shutdown.
func ensureDurable(js nats.JetStreamManager, durable, topic string) (*nats.ConsumerInfo, error) {
	stream := name(topic)
	config := &nats.ConsumerConfig{
		Durable: durable, DeliverGroup: durable, DeliverSubject: "deliver." + stream + "." + durable, AckPolicy: nats.AckExplicitPolicy,
	}
	store := js.AddConsumer
	if existing, err := js.ConsumerInfo(stream, durable); err == nil {
		if obstacle := obstacleOf(existing, topic); obstacle != "" {
			return nil, fmt.Errorf("durable %s %s, and was not changed: let it finish, and replace it as in \"Move a consumer\"", durable, obstacle)
		}
		config, store = &existing.Config, js.UpdateConsumer
	} else if !errors.Is(err, nats.ErrConsumerNotFound) {
		return nil, err
	}
	config.AckWait = ackWait
	config.MaxDeliver = -1   // an outage of the database would use up a limit
	config.MaxAckPending = 1 // with more, later messages overtake a redelivered one
	return store(stream, config)
}

// obstacleOf says why Watermill's subscriber cannot use an existing durable, or returns "". The client would find out only after
// ensureDurable has changed the settings of a consumer that may still serve the old code.
func obstacleOf(existing *nats.ConsumerInfo, topic string) string {
	switch c := existing.Config; {
	case c.DeliverSubject == "":
		return "is a pull consumer"
	case c.AckPolicy == nats.AckNonePolicy:
		return "takes no acknowledgements"
	case c.HeadersOnly:
		return "delivers no payloads"
	case c.FilterSubject != "" && c.FilterSubject != topic:
		return "filters by " + c.FilterSubject
	case c.DeliverGroup == "" && existing.PushBound:
		return "has a subscriber and no DeliverGroup"
	}
	return ""
}

// subscriber prepares the durable of each topic before Watermill's subscriber uses it.
type subscriber struct {
	message.Subscriber
	js      nats.JetStreamManager
	durable string

	mu    sync.Mutex
	group string // of the durable in Subscribe: one that existed before keeps its own
}

func newSubscriber(js nats.JetStreamManager, url, durable string, logger watermill.LoggerAdapter) (_ message.Subscriber, err error) {
	s := &subscriber{js: js, durable: durable}
	s.Subscriber, err = watermillnats.NewSubscriber(watermillnats.SubscriberConfig{
		URL: url, NatsOptions: []nats.Option{nats.MaxReconnects(-1)}, Unmarshaler: &marshaler{}, NakDelay: watermillnats.NewStaticDelay(time.Second),
		SubjectCalculator: func(_, topic string) *watermillnats.SubjectDetail {
			return watermillnats.DefaultSubjectCalculator(s.group, topic)
		},
		AckWaitTimeout: time.Hour, // it cancels the delivery, so it must outlast all retries
		// Without ManualAck, the client also acknowledges a message that Watermill has abandoned.
		JetStream: watermillnats.JetStreamConfig{DurablePrefix: durable, SubscribeOptions: []nats.SubOpt{nats.ManualAck()}},
	}, logger)
	return s, err
}

func (s *subscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	consumer, err := ensureDurable(s.js, s.durable, topic)
	if err != nil {
		return nil, fmt.Errorf("create its consumer of stream %s: %w", name(topic), err)
	}
	s.group = consumer.Config.DeliverGroup
	return s.Subscriber.Subscribe(ctx, topic)
}

// Close succeeds during an outage, in which the client closes its connection without draining it.
func (s *subscriber) Close() error {
	if err := s.Subscriber.Close(); !errors.Is(err, nats.ErrConnectionReconnecting) {
		return err
	}
	return nil
}

// publisher tells the relay which errors concern one event, and which a whole topic.
type publisher struct{ message.Publisher }

func (p publisher) Publish(topic string, messages ...*message.Message) error {
	err := p.Publisher.Publish(topic, messages...)
	if errors.Is(err, nats.ErrMaxPayload) || errors.Is(err, nats.ErrBadHeaderMsg) {
		return event.Permanent(err)
	}
	if errors.Is(err, nats.ErrNoStreamResponse) {
		return fmt.Errorf("%w: check that topic %s has a stream: %w", event.ErrTopicUnavailable, topic, err)
	}
	return err
}

// marshaler sends metadata as NATS headers.
type marshaler struct{ watermillnats.NATSMarshaler }

func (m *marshaler) Marshal(topic string, msg *message.Message) (*nats.Msg, error) {
	if id := msg.Metadata[event.IDKey]; id != strings.Trim(id, " ") {
		return nil, event.Permanent(fmt.Errorf("event_id %q begins or ends with a space, which NATS would remove", id))
	}
	for key := range msg.Metadata {
		if strings.HasPrefix(key, "Nats-") { // for example, a repeated Nats-Msg-Id is acknowledged but not stored
			return nil, event.Permanent(fmt.Errorf("metadata %q would be an instruction to JetStream: rename it", key))
		}
	}
	return m.NATSMarshaler.Marshal(topic, msg)
}

// Unmarshal joins the values of a repeated header. Watermill would fail on it, and that message would block its consumer.
func (m *marshaler) Unmarshal(msg *nats.Msg) (*message.Message, error) {
	for key, values := range msg.Header {
		msg.Header[key] = []string{strings.Join(values, ", ")}
	}
	return m.NATSMarshaler.Unmarshal(msg)
}
