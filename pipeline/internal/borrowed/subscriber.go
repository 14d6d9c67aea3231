package borrowed

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/delivery"
	"github.com/millrace-go/millrace/internal/process/backoff"
	"github.com/millrace-go/millrace/internal/process/closing"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/process/outage"
	"github.com/millrace-go/millrace/internal/transport"
)

const (
	// firstWait is how long Subscribe waits for the first attempt, so that a broker that hangs does not keep a router from starting.
	firstWait = 5 * time.Second

	// proof is how long a renewed subscription without messages must last to count as working. Some subscribers accept each
	// Subscribe during an outage, and close its channel at once.
	proof = time.Second

	minPause = 50 * time.Millisecond
	maxPause = 5 * time.Second
)

var (
	errNoAnswer = errors.New("Subscribe has not returned yet")
	errEnded    = errors.New("the subscriber has closed its channel")

	lines = outage.Lines{
		Begins: "A subscription is down, and is tried again",
		Lasts:  "A subscription is still down",
		Ends:   "A subscription works again",
	}
)

// Subscriber subscribes again whenever the owned subscriber fails, so a subscription ends only with its context.
type Subscriber struct {
	owned  message.Subscriber
	logger watermill.LoggerAdapter
	failed atomic.Bool // a Subscribe of owned has failed

	mu            sync.Mutex
	subscriptions []*subscription
}

// NewSubscriber borrows a subscriber.
func NewSubscriber(owned message.Subscriber, logger watermill.LoggerAdapter) *Subscriber {
	return &Subscriber{owned: owned, logger: logger}
}

// Subscribe waits for the first attempt, and never fails: see Down. The channel closes when ctx ends.
func (s *Subscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	tried := make(chan struct{})
	sub := &subscription{
		owner: s, topic: topic, logger: s.logger.With(watermill.LogFields{"topic": topic}), stopped: ctx.Done(),
		tried: sync.OnceFunc(func() { close(tried) }), ended: make(chan struct{}),
	}
	sub.down.Store(&errNoAnswer)
	s.mu.Lock()
	s.subscriptions = append(slices.DeleteFunc(s.subscriptions, func(old *subscription) bool { return delivery.IsClosed(old.ended) }), sub)
	s.mu.Unlock()

	received, out := make(chan *message.Message), make(chan *message.Message)
	go sub.run(ctx, received)
	go forward(ctx, received, out)
	select {
	case <-tried:
	case <-ctx.Done():
	case <-time.After(firstWait):
		sub.outage.Failed(sub.logger, lines, errNoAnswer, nil)
	}
	return out, nil
}

// forward closes out when ctx ends, even if the owned subscriber hangs in Subscribe.
func forward(ctx context.Context, received <-chan *message.Message, out chan<- *message.Message) {
	defer close(out)
	for {
		select {
		case msg := <-received:
			pass(ctx, msg, out)
		case <-ctx.Done():
			return
		}
	}
}

func pass(ctx context.Context, msg *message.Message, out chan<- *message.Message) {
	select {
	case out <- msg:
	case <-ctx.Done():
		msg.Nack()
	}
}

// Down names each subscription that has failed, unless its context has ended.
func (s *Subscriber) Down() error {
	var errs []error
	for _, sub := range s.all() {
		if cause := sub.down.Load(); cause != nil && !delivery.IsClosed(sub.stopped) {
			errs = append(errs, fmt.Errorf("its subscription to %s is down: %w", sub.topic, *cause))
		}
	}
	return errors.Join(errs...)
}

// AwaitEnd waits until the owned subscriber has closed all its channels, or ctx ends.
func (s *Subscriber) AwaitEnd(ctx context.Context) {
	for _, sub := range s.all() {
		select {
		case <-sub.ended:
		case <-ctx.Done():
		}
	}
}

// Owned returns the user's subscriber.
func (s *Subscriber) Owned() message.Subscriber { return s.owned }

// Stranded reports whether a Subscribe of the owned subscriber has failed, and all its channels have closed since. Its Close has no
// message to wait for then, but that of watermill-nats waits for the failed subscription until its CloseTimeout, and fails.
func (s *Subscriber) Stranded() bool {
	return s.failed.Load() && !slices.ContainsFunc(s.all(), func(sub *subscription) bool { return !delivery.IsClosed(sub.ended) })
}

// CloseStranded closes the owned subscriber, gives that up at the deadline, and only logs a failure.
func (s *Subscriber) CloseStranded(deadline time.Time) {
	if err := closing.By(deadline, "it", s.owned); err != nil {
		s.logger.Info("The subscriber did not close cleanly after a failed Subscribe, but holds no message", watermill.LogFields{"cause": err.Error()})
	}
}

func (s *Subscriber) all() []*subscription {
	s.mu.Lock()
	defer s.mu.Unlock()
	return slices.Clone(s.subscriptions)
}

// Health is that of the owned subscriber, if it reports one.
func (s *Subscriber) Health() error { return transport.HealthOf(s.owned) }

// String keeps the owned subscriber's name in the contexts of its messages, as Watermill would give it.
func (s *Subscriber) String() string {
	if named, ok := s.owned.(fmt.Stringer); ok {
		return named.String()
	}
	return strings.TrimLeft(fmt.Sprintf("%T", s.owned), "*")
}

// Close does nothing. A router that closes also ends the contexts of its subscriptions.
func (*Subscriber) Close() error { return nil }

// subscription is one call of Subscribe.
type subscription struct {
	owner   *Subscriber
	topic   string
	logger  watermill.LoggerAdapter
	stopped <-chan struct{} // of its context
	tried   func()          // tells Subscribe that the first attempt has a result
	ended   chan struct{}

	down     atomic.Pointer[error] // nil while it works
	outage   outage.Log
	failures int // in a row; only run uses it
}

func (s *subscription) run(ctx context.Context, out chan<- *message.Message) {
	defer close(s.ended)
	for {
		err := s.attempt(ctx, out)
		if ctx.Err() != nil {
			return
		}
		s.down.Store(&err)
		s.outage.Failed(s.logger, lines, err, nil)
		s.tried()
		s.failures++
		if backoff.Sleep(ctx, backoff.Jittered(s.failures, minPause, maxPause)) != nil {
			return
		}
	}
}

// attempt subscribes, and passes the messages on until the owned subscriber closes its channel. It never returns nil.
func (s *subscription) attempt(ctx context.Context, out chan<- *message.Message) error {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel() // so that the owned subscriber releases what is left of this attempt
	in, err := guard.Ask(s.logger, "Subscribe", func() (<-chan *message.Message, error) { return s.owner.owned.Subscribe(ctx, s.topic) })
	if err != nil {
		s.owner.failed.Store(true)
		return err
	}
	if s.failures == 0 {
		s.works()
	}
	s.tried()
	for proven := time.After(proof); ; {
		select {
		case <-proven:
			s.works()
		case msg, open := <-in:
			if !open {
				return errEnded
			}
			if ctx.Err() == nil { // after a stop, a nack would only bring the message back at once
				s.works()
				pass(ctx, msg, out)
			}
		}
	}
}

func (s *subscription) works() {
	if s.down.Swap(nil) != nil {
		s.failures = 0
		s.outage.Ended(s.logger, lines, nil)
	}
}
