package inbox

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/millrace-go/millrace/internal/base/finite"
	"github.com/millrace-go/millrace/internal/base/sentinel"
	"github.com/millrace-go/millrace/internal/consumer/roster"
	"github.com/millrace-go/millrace/internal/transport"
)

// ErrClosed means that the subscriber was closed.
var ErrClosed = sentinel.New(sentinel.Closed, "subscriber is closed")

// Subscriber emits one consumer's parked and replayed events when they are due. It claims each event that it emits, so only one
// replica attempts the event at a time. An ack alone does not finish an event: a call of the Store must change its row.
type Subscriber struct {
	store  *Store
	config SubscriberConfig
	logger watermill.LoggerAdapter
	outage sharedOutage

	mu      sync.Mutex
	closed  bool
	closing chan struct{} // Close closes it, which ends every subscription
	running sync.WaitGroup
}

var _ message.Subscriber = (*Subscriber)(nil)

// NewSubscriber returns a Subscriber that uses db and never closes it. A nil logger logs nothing.
func NewSubscriber(db *sql.DB, config SubscriberConfig, logger watermill.LoggerAdapter) (*Subscriber, error) {
	config.setDefaults()
	if err := config.Validate(); err != nil {
		return nil, fmt.Errorf("inbox: subscriber: %w", err)
	}
	store, err := NewStore(db, Config{Schema: config.Schema})
	if err != nil {
		return nil, err
	}
	if logger == nil {
		logger = watermill.NopLogger{}
	}
	logger = logger.With(watermill.LogFields{"consumer": config.Consumer})
	return &Subscriber{store: store, config: config, logger: logger, closing: make(chan struct{})}, nil
}

// Subscribe emits the events that came from topic, until ctx ends or Close is called. At most Parallelism messages are unanswered
// at a time. When ctx ends, running handlers have CloseTimeout to finish before their contexts are cancelled. After Close,
// Subscribe returns ErrClosed.
func (s *Subscriber) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.closed {
		return nil, fmt.Errorf("inbox: %w", ErrClosed)
	}
	roster.NoteReading(s.store.db, s.store.schema, s.config.Consumer, topic) // a hand-built chain declares nothing else
	// Millrace's router passes the consumer's details in ctx. Under any other router, they are all zero.
	consumer := transport.ConsumerOf(ctx, s)
	set := &setup{
		store: s.store, config: s.config, logger: s.logger, topic: topic,
		process: consumer.Process, permit: consumer.TopicPermit, transforms: consumer.Transforms,
	}
	sub := newParkedSubscription(set, consumer, &s.outage)
	s.running.Go(func() {
		defer close(sub.messages())
		ctx, cancel := context.WithCancel(ctx)
		defer cancel()
		// The subscription watches only ctx, so this goroutine turns Close into the end of ctx.
		s.running.Go(func() {
			select {
			case <-s.closing:
				cancel()
			case <-ctx.Done():
			}
		})
		sub.run(ctx)
	})
	return sub.messages(), nil
}

// Close ends all subscriptions and waits for them. Running handlers have CloseTimeout to finish before their contexts are cancelled.
// If the database is unreachable, Close tries for 10 s to end the claims of nacked events. It gives up 2 s after CloseTimeout at the
// latest.
func (s *Subscriber) Close() error {
	s.mu.Lock()
	if !s.closed {
		s.closed = true
		close(s.closing)
	}
	s.mu.Unlock()
	s.running.Wait()
	return nil
}

// Replayed marks a message that Subscriber emitted. It names the inbox row, which is not always the message's own event_id.
type Replayed struct {
	Consumer string
	EventID  string
	// Claim is the value for Event.Claim. Only the current claim can change the row.
	Claim int64
	// Rounds counts the failed rounds since the event was parked. It is -1 if the event has only waited and was never attempted.
	// Deaths counts how often the event became a dead letter.
	Rounds int
	Deaths int
	// Attempts counts all earlier attempts.
	Attempts int
	// Again means that the event has taken effect before, and that an operator has refilled it with "reconcile refill --handled".
	Again bool
}

// ReplayedFromContext returns the mark of a message that a Subscriber emitted. Only a Subscriber can set the mark.
func ReplayedFromContext(ctx context.Context) (Replayed, bool) {
	if mark := ClaimOf(ctx).mark; mark != nil {
		return mark.Replayed, true
	}
	return Replayed{}, false
}

// SubscriberConfig configures a Subscriber. The public package's SubscriberConfig explains the fields.
type SubscriberConfig struct {
	Schema        string
	Consumer      string
	PollInterval  time.Duration   // the time between two queries of an idle subscription
	Parallelism   int             // the workers of each subscription
	ClaimTime     time.Duration   // how long other replicas leave an emitted event alone
	SweepInterval time.Duration   // the time between two searches for stranded keys
	BatchBytes    int             // the most payload bytes of one claim
	CloseTimeout  time.Duration   // how long a shutdown waits for running handlers
	OnUnreadable  func(err error) // called after each failed claim; may be nil
}

func (c *SubscriberConfig) setDefaults() {
	finite.Times(&c.PollInterval, &c.CloseTimeout)
	finite.Counts(&c.Parallelism)
	c.PollInterval = cmp.Or(c.PollInterval, time.Second)
	c.Parallelism = cmp.Or(c.Parallelism, 4)
	c.ClaimTime = cmp.Or(c.ClaimTime, 150*time.Second)
	c.SweepInterval = cmp.Or(c.SweepInterval, time.Minute)
	c.BatchBytes = cmp.Or(c.BatchBytes, 4<<20)
	c.CloseTimeout = cmp.Or(c.CloseTimeout, 30*time.Second)
}

// Validate returns an error that names every invalid field.
func (c SubscriberConfig) Validate() error {
	return errors.Join(roster.ValidateConsumer(c.Consumer), Config{Schema: c.Schema}.Validate(),
		NotNegative("PollInterval", c.PollInterval), NotNegative("Parallelism", c.Parallelism), NotNegative("ClaimTime", c.ClaimTime),
		NotNegative("SweepInterval", c.SweepInterval), NotNegative("BatchBytes", c.BatchBytes), NotNegative("CloseTimeout", c.CloseTimeout))
}
