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

// Subscriber emits one consumer's parked and replayed events when they are due. Each message has the original event_id, payload
// and headers. Its context has the original delivery (event.DeliveryFromContext). Run the messages through the consumer's own
// middleware and handler:
//
//	router.AddConsumerHandler("order-projection.replay", "orders", replays, handler)
//
// An ack alone does not finish an event: middleware.Dedup or middleware.DeadLetter must change its row. Without them, the event
// is emitted again each time its claim expires. After a nack, the event returns after a pause that doubles up to one minute.
// Other events continue meanwhile.
//
// The Subscriber claims each event that it emits, so only one replica attempts the event each time it is due. If a claim expires
// while the handler runs, another replica can take the event, which still takes effect only once.
type Subscriber struct {
	store  *Store
	config SubscriberConfig
	logger watermill.LoggerAdapter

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
	// Millrace's router passes the consumer's details in ctx. Under any other router, they are all zero.
	consumer := transport.ConsumerOf(ctx, s)
	sub := &parkedSubscription{
		store: s.store, config: s.config, logger: s.logger, topic: topic,
		process: consumer.Process, workers: consumer.Workers,
		messages: make(chan *message.Message), answers: make(chan answer),
		delays: delays{}, interval: s.config.PollInterval,
		floor:    noFloor, // the first claim looks at all due events, however old
		standIn:  standIn{permit: consumer.TopicPermit},
		decoding: decoding{decoder: consumer.Decoder, waiting: consumer.Undecoded, noTransaction: consumer.NoTransaction},
		slicer:   slicer{taker: consumer.Taker, sliceEnds: make(chan sliceEnd), keyDepth: transport.MaxSliceEvents},
	}
	s.running.Go(func() {
		defer close(sub.messages)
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
	return sub.messages, nil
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

// replayedKey is the context key of a message's replayMark, which has its Replayed and the link to the worker that emitted it.
type replayedKey struct{}

// ReplayedFromContext returns the mark of a message that a Subscriber emitted. Only a Subscriber can set the mark.
func ReplayedFromContext(ctx context.Context) (Replayed, bool) {
	if mark, ok := ctx.Value(replayedKey{}).(*replayMark); ok {
		return mark.Replayed, true
	}
	return Replayed{}, false
}

// SubscriberConfig configures a Subscriber.
type SubscriberConfig struct {
	// Schema is the schema of the tables. The default is DefaultSchema.
	Schema string
	// Consumer names the consumer whose events are emitted. It is required.
	Consumer string
	// PollInterval is the time between two queries of an idle Subscriber, and so the longest wait of a due or replayed event. The
	// default is 1 s. After an ack, the Subscriber looks for the key's next event at once. Idle Subscribers with the same sql.DB,
	// schema and interval share one query.
	PollInterval time.Duration
	// Parallelism is how many events are handled at the same time. The default is 4. These events have different record keys, unless
	// they were parked with the policy Skip.
	Parallelism int
	// ClaimTime is how long other replicas leave an emitted event alone. The default is 150 s: four attempts of 30 s and a margin.
	// Keep it above the time your middleware chain needs for one message, or another claim can take the event and waste that work.
	//
	// The events of a killed or frozen process wait this long. An event that was claimed together with the previous event of its key
	// waits longer, by the time limit of one attempt. The consumers of packages router and pipeline send heartbeats, so their claims
	// also end about 10 s after their process.
	ClaimTime time.Duration
	// SweepInterval is how often the Subscriber releases blocked events whose key has no parked event. It also does so at its start. A
	// manual change of the inbox can leave a key in that state. At an isolation level above read committed, a crash can too. The
	// default is 1 min.
	SweepInterval time.Duration
	// BatchBytes limits the payload bytes that one query fetches. The first event is fetched even if it is larger. The default is 4
	// MiB.
	BatchBytes int
	// CloseTimeout is how long an ending subscription waits for running handlers. The default is 30 s. Then their contexts are
	// cancelled and their events stay parked. An event that is nacked within one more second is due for other replicas at once.
	CloseTimeout time.Duration
	// OnUnreadable is called each time parked events cannot be read. The pause between reads then grows, up to 8 s. The function
	// must not block.
	OnUnreadable func(err error)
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
