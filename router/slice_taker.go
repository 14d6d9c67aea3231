package router

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/internal/debezium/routed"
	"github.com/millrace-go/millrace/internal/pause"
	"github.com/millrace-go/millrace/internal/postgres"
	"github.com/millrace-go/millrace/internal/slicing"
)

const (
	// firstAlone is how many new events of a partition are delivered as messages after a start, which gives them crash notes. A
	// slice is then at most as long as all before it, and of the oldest events. So each crash about halves the way to its cause.
	firstAlone = 16
	// halvingLogPause is the least time between two log lines about failed slices.
	halvingLogPause = time.Minute
	// kafkaSubscriber is Watermill's name for the subscriber that offers slices. This package must not import it.
	kafkaSubscriber = "kafka.Subscriber"
)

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
	switch {
	case !c.sliced[topic], nameOf(subscriber) != kafkaSubscriber:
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
	if !ok {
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
	r, c := s.router, s.consumer
	r.mu.Lock()
	config := observed(c.config, r.observers)
	r.mu.Unlock()
	store, err := inbox.NewStore(r.db, inbox.Config{Schema: config.Schema, NoPrepare: config.NoPrepare, Isolation: config.Isolation, Logger: r.logger})
	if err != nil {
		return nil, err
	}
	taker := &sliceTaker{sliceSource: s, config: config, store: store, pauses: pause.Of(r.db, config.Schema), begun: map[int32]int{}}
	return s.Subscriber.Subscribe(slicing.Ask(ctx, s.Subscriber, taker), topic)
}

// sliceTaker takes the slices of one subscription, in place of the consumer's middleware.
type sliceTaker struct {
	sliceSource
	config Config
	store  *inbox.Store
	pauses *pause.Watch

	mu     sync.Mutex
	begun  map[int32]int // new events of each partition since the start, up to slicing.MaxEvents
	logged time.Time
}

func (t *sliceTaker) Limit(partition int32) int { return max(t.count(partition, 0), firstAlone) }

// count adds n new events of a partition, and returns their sum.
func (t *sliceTaker) count(partition int32, n int) int {
	t.mu.Lock()
	defer t.mu.Unlock()
	t.begun[partition] = min(t.begun[partition]+n, slicing.MaxEvents)
	return t.begun[partition]
}

// hasNoOtherID reports whether only Debezium's header can identify a record. Middleware of the router runs before IDFromDebezium,
// and may take the id from a UUID or a CloudEvent. A message without a UUID of its own has the derived id as its UUID.
func hasNoOtherID(r *slicing.Record) bool {
	if !hasDerivedID(r) || r.Message.UUID != r.Message.Metadata[event.IDKey] {
		return false
	}
	_, err := handlers.ReadCloudEvent(r.Message)
	return errors.Is(err, handlers.ErrNoCloudEvent)
}

// Take waits for a pause, a turn and the end of an outage, as a message does. Only a shutdown ends these waits early.
func (t *sliceTaker) Take(ctx context.Context, records []slicing.Record) {
	r, c := t.router, t.consumer
	if c.debezium {
		for i := range records {
			if record := &records[i]; hasNoOtherID(record) {
				routed.Describe(record.Message, record.Delivery)
			}
		}
	}
	s := newSlice(t, records)
	if !t.pauses.Wait(ctx, event.Stopping(ctx), r.db, c.name) || c.turns.take(ctx) != nil {
		return
	}
	defer c.turns.give()
	if r.outage.wait(ctx) != nil || !pause.Running.TryAcquire(1) { // messages know how to wait for a suspect that runs alone
		s.leave(s.members...)
		return
	}
	defer pause.Running.Release(1)
	s.handle(ctx)
}

// logHalving makes a handler visible that fails only with several events. It omits the error's text, which may quote a payload.
func (t *sliceTaker) logHalving(events int, err error) {
	t.mu.Lock()
	due := time.Since(t.logged) >= halvingLogPause
	if due {
		t.logged = time.Now()
	}
	t.mu.Unlock()
	if due {
		t.router.logger.Info("A slice has failed and is halved", watermill.LogFields{
			"consumer": t.consumer.name, "topic": t.topic, "events": events, "sqlstate": postgres.State(err),
		})
	}
}
