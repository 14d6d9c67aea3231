package router

import (
	"context"
	"errors"
	"fmt"
	"strings"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/consumer/activity"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/transport"
)

// inboxSubscriber is Watermill's name for that subscriber.
const inboxSubscriber = "inbox.Subscriber"

var errSlicesOfOne = errors.New("Middleware wraps one event in its transaction, so OnSlice gets one event at a time: remove it for longer slices")

// sliceSource asks a subscriber for slices.
type sliceSource struct {
	message.Subscriber
	router   *Router
	consumer *consumer
	topic    string
}

// source returns the subscriber for the Watermill handler of a consumer's topic.
func (r *Router) source(c *consumer, topic string, subscriber message.Subscriber) message.Subscriber {
	_, scripted := subscriber.(transport.Scripted)
	switch {
	case c.routes == nil, !c.routes[topic].TakeSlices(), c.calls.Rate != nil:
		return subscriber
	case scripted: // the test kit knows which middleware is its own
	case !transport.HasChains(nameOf(subscriber)):
		return subscriber
	case r.mounted: // slices would bypass the middleware of a user's router
		return subscriber
	case len(c.inner) > 0:
		r.logger.Error("Slices are not filled", errSlicesOfOne, watermill.LogFields{"consumer": c.name, "topic": topic})
		return subscriber
	}
	return sliceSource{subscriber, r, c, topic}
}

// inboxSource returns the subscriber for the events that wait in the inbox. It offers slices if the topic's source does.
func inboxSource(source, replays message.Subscriber) message.Subscriber {
	sliced, ok := source.(sliceSource)
	if _, scripted := sliced.Subscriber.(transport.Scripted); !ok || scripted {
		return replays
	}
	sliced.Subscriber = replays
	return sliced
}

// String keeps the subscriber's name in the contexts of its messages.
func (s sliceSource) String() string { return nameOf(s.Subscriber) }

func nameOf(subscriber message.Subscriber) string {
	return strings.TrimLeft(fmt.Sprintf("%T", subscriber), "*")
}

func (s sliceSource) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	c := s.consumer
	taker, err := delivery.NewSliceTaker(s.router.steps(c, s.topic), c.debezium)
	if err != nil {
		return nil, err
	}
	taker.Script, _ = s.Subscriber.(transport.Scripted)
	return s.Subscriber.Subscribe(transport.AskForSlices(ctx, s.Subscriber, taker), topic)
}

// declaredSource tells the inbox's subscriber its process, so that it leaves the events that only another process has a route for.
type declaredSource struct {
	message.Subscriber
	process *roster.Process
}

// String keeps the subscriber's name in the contexts of its messages.
func (declaredSource) String() string { return inboxSubscriber }

func (s declaredSource) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	return s.Subscriber.Subscribe(s.process.Into(ctx), topic)
}

// monitoredSource tells a subscriber what its consumer is doing, for BusyUntil in its stats.
type monitoredSource struct {
	message.Subscriber
	name     string
	activity *activity.Consumer
}

// monitored wraps the source if it stands for one of Millrace's subscribers.
func (r *Router) monitored(c *consumer, source, subscriber message.Subscriber) message.Subscriber {
	if !transport.HasChains(nameOf(subscriber)) {
		return source
	}
	return monitoredSource{source, nameOf(subscriber), r.monitor.Consumer(c.name)}
}

// String keeps the subscriber's name in the contexts of its messages.
func (s monitoredSource) String() string { return s.name }

func (s monitoredSource) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	return s.Subscriber.Subscribe(s.activity.Into(ctx), topic)
}
