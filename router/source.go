package router

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/inbox"
	"github.com/millrace-go/millrace/internal/transport"
	"github.com/millrace-go/millrace/middleware"
)

var errSlicesOfOne = errors.New("Middleware wraps one event in its transaction, so OnSlice gets one event at a time: remove it for longer slices")

// source is one of Millrace's subscribers, which learns its transport.Consumer at Subscribe.
type source struct {
	message.Subscriber
	router     *Router
	consumer   *consumer
	topic      string
	sliced     bool
	workers    *transport.Workers
	permit     *transport.TopicPermit
	decoder    transport.Decoder
	transforms bool
}

// sourcesOf returns the subscribers for the two Watermill handlers of a consumer's topic: that of the broker, and that of the events
// which wait in the inbox. The inbox offers slices if the broker's subscriber does.
func (r *Router) sourcesOf(
	c *consumer, topic string, subscriber message.Subscriber, replays *inbox.Subscriber, workers *transport.Workers, permit *transport.TopicPermit,
) (arriving, waiting message.Subscriber) {
	_, scripted := subscriber.(transport.Scripted)
	decoder, transforms := transport.DecoderOf(subscriber)
	decoder = r.identifying(c, decoder)
	switch {
	case scripted: // the test kit knows which middleware is its own
		return source{subscriber, r, c, topic, c.takesSlices(topic), nil, nil, nil, false}, source{replays, r, c, topic, false, nil, nil, nil, false}
	case transport.HasKeyQueues(subscriber):
		sliced := c.takesSlices(topic) && r.fillsSlices(c, topic)
		return source{subscriber, r, c, topic, sliced, workers, permit, nil, false}, source{replays, r, c, topic, sliced, workers, permit, decoder, transforms}
	}
	return subscriber, source{replays, r, c, topic, false, nil, nil, decoder, transforms}
}

// identifying makes decode give a replayed record the id that it would have got on its arrival. decode may be nil.
func (r *Router) identifying(c *consumer, decode transport.Decoder) transport.Decoder {
	if decode == nil || c.noTransaction != nil { // without a transaction, UUIDs may repeat
		return decode
	}
	identify := r.withIDs(c, message.PassthroughHandler)
	if c.usersRouter { // as in transactional.Subscription
		identify = middleware.IDFromUUID(identify)
	}
	return func(raw *message.Message, d event.Delivery, noTransaction bool) (*message.Message, error) {
		msg, err := decode(raw, d, noTransaction)
		if err == nil {
			d.Undecodable = nil
			msg.SetContext(event.ContextWithDelivery(msg.Context(), d))
			_, err = identify(msg)
		}
		return msg, err
	}
}

// newTopicPermit returns nil if the settings let a user's handlers run at the same time, or if the subscriber cannot tell who reads a topic.
func (c *consumer) newTopicPermit(subscriber message.Subscriber) *transport.TopicPermit {
	if c.permits != nil || c.config.Batch > 1 || !transport.HasKeyQueues(subscriber) {
		return nil
	}
	return transport.NewTopicPermit()
}

// sharedWorkers lets a topic's parked events borrow idle workers.
func (c *consumer) sharedWorkers(topic string, subscriber message.Subscriber) *transport.Workers {
	if c.permits != nil { // parked events may use the consumer's whole Parallelism already
		return nil
	}
	_, scripted := subscriber.(transport.Scripted)
	return &transport.Workers{
		Batch: c.config.Batch, Waits: c.routes[topic].HasCalls() || c.calls.Rate != nil, Foreign: !scripted && !transport.HasKeyQueues(subscriber),
	}
}

func (c *consumer) takesSlices(topic string) bool {
	return c.routes != nil && c.routes[topic].TakeSlices() && c.calls.Rate == nil
}

// fillsSlices reports whether slices would bypass no middleware: neither the consumer's, nor that of a user's router.
func (r *Router) fillsSlices(c *consumer, topic string) bool {
	if !r.mounted && len(c.inner) > 0 {
		r.logger.Error("Slices are not filled", errSlicesOfOne, watermill.LogFields{"consumer": c.name, "topic": topic})
	}
	return !r.mounted && len(c.inner) == 0
}

// String keeps the subscriber's name in the contexts of its messages, where users' middleware and dead letters read it.
func (s source) String() string { return strings.TrimLeft(fmt.Sprintf("%T", s.Subscriber), "*") }

func (s source) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	steps := s.router.steps(s.consumer, s.topic)
	consumer := transport.Consumer{
		Activity: steps.Activity, Timeout: steps.Timeout, Process: steps.Process, Workers: s.workers, UsersRouter: s.consumer.usersRouter,
		NoTransaction: s.consumer.noTransaction != nil, TopicPermit: s.permit, Decoder: s.decoder, Transforms: s.transforms,
		Undecoded: s.router.undecoded.Of(s.consumer.name, s.topic),
	}
	if s.sliced {
		taker, err := delivery.NewSliceTaker(steps, s.consumer.debezium)
		if err != nil {
			return nil, err
		}
		taker.Script, _ = s.Subscriber.(transport.Scripted)
		consumer.Taker = taker
	}
	return consumer.Subscribe(ctx, s.Subscriber, topic)
}
