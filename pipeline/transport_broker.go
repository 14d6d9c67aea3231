package pipeline

import (
	"context"
	"errors"
	"fmt"
	"io"
	"slices"
	"sync"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/prometheus/client_golang/prometheus"

	"github.com/millrace-go/millrace/internal/database/eventlog"
	"github.com/millrace-go/millrace/internal/process/closing"
	"github.com/millrace-go/millrace/internal/process/guard"
	"github.com/millrace-go/millrace/internal/process/outage"
	"github.com/millrace-go/millrace/internal/status/scrape"
	"github.com/millrace-go/millrace/internal/transport/lossy"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/ledger"
	"github.com/millrace-go/millrace/pipeline/internal/borrowed"
	"github.com/millrace-go/millrace/retention"
	"github.com/millrace-go/millrace/router"
)

// Closing a Transport has three steps. Their deadlines count from the start of the first.
const (
	subscriptionsEnded = time.Second
	subscribersClosed  = 4 * time.Second
	publisherClosed    = 5 * time.Second
)

// strandedWait is how long Close of a subscriber may take if it has no message to wait for.
const strandedWait = 250 * time.Millisecond

var pingLines = outage.Lines{Begins: "The broker does not answer", Lasts: "The broker still does not answer", Ends: "The broker answers again"}

// transportBroker is a user's Transport. The router only borrows its parts, because Watermill's router closes a subscriber while the
// relay still sends, and that Close may close the publisher's client too.
type transportBroker struct {
	p         *Pipeline
	transport Transport
	pings     outage.Log

	closeOnce sync.Once
	closeErr  error

	mu          sync.Mutex
	closed      bool
	refused     []io.Closer // results of Transport.Subscriber
	subscribers []*borrowed.Subscriber
}

func (*transportBroker) traits() traits { return traits{name: "other", deliveries: 1} }

// validate refuses the settings that would change which events a consumer gets, or what is in them.
func (b *transportBroker) validate(c Config) error {
	const (
		oneBroker = "a pipeline has no other broker"
		marshals  = "your own publisher and subscribers marshal the messages"
		starts    = "your own subscribers decide where a consumer starts"
		noOffsets = "events have no offsets"
	)
	s := c.Subscriber
	errs := []error{refuse("Transport", "a Transport", append([]refusal{
		{"Broker", c.Broker != "", oneBroker},
		{"Brokers", len(c.Connection.Brokers) > 0, oneBroker},
		{"Publisher.Marshaler", c.Publisher.Marshaler != nil, marshals},
		{"Subscriber.Unmarshaler", s.Unmarshaler != nil, marshals},
		{"Subscriber.Start", s.Start != "", starts},
		{"Subscriber.StartAt", !s.StartAt.IsZero(), starts},
		{"Subscriber.StartOffsets", len(s.StartOffsets) > 0, noOffsets},
		{"Subscriber.OffsetStore", s.OffsetStore != nil, noOffsets},
	}, c.otherServices("there are no offsets by which to check other services")...)...)}
	if b.transport.Publisher == nil && !c.ConsumeOnly {
		errs = append(errs, errors.New("Transport.Publisher: missing: set it, or set ConsumeOnly if other processes relay the events"))
	}
	if b.transport.MaxMessageBytes < 0 {
		errs = append(errs, fmt.Errorf("Transport.MaxMessageBytes: %d is negative", b.transport.MaxMessageBytes))
	}
	return errors.Join(errs...)
}

// ignored names the limits and hooks that a user could expect to work on any broker.
func (*transportBroker) ignored(c Config) error {
	const own = "configure your own subscribers"
	s := c.Subscriber
	var errs []error
	for _, setting := range []refusal{
		{"Publisher.MaxMessageBytes", c.Publisher.MaxMessageBytes != 0, "set Transport.MaxMessageBytes"},
		{"Publisher.DeliveryTimeout", c.Publisher.DeliveryTimeout != 0, "configure your own publisher"},
		{"Subscriber.Parallelism", s.Parallelism != 0, own + ", or limit a consumer in its ConsumerConfig"},
		{"Subscriber.MaxInFlight", s.MaxInFlight != 0, own},
		{"Subscriber.MaxInFlightBytes", s.MaxInFlightBytes != 0, own},
		{"Subscriber.NackResendDelay", s.NackResendDelay != 0, own},
		{"Subscriber.SessionTimeout", s.SessionTimeout != 0, own},
		{"OnLost", c.OnLost != nil || s.OnLost != nil, "reconciliation reports lost events"},
	} {
		if setting.set {
			errs = append(errs, fmt.Errorf("%s is ignored with a Transport: %s", setting.name, setting.reason))
		}
	}
	return errors.Join(errs...)
}

func (b *transportBroker) newRouter(config router.Config) (*router.Router, error) {
	b.p.config.Subscriber.Parallelism = 0 // it is ignored, and source would mistake it for a consumer's own
	config.MaxMessageBytes = b.transport.MaxMessageBytes
	if !config.ConsumeOnly {
		config.Publisher = borrowed.Publisher(b.transport.Publisher)
	}
	r, err := router.New(b.p.db, config, b.p.logger)
	return r, prefixed(err)
}

// checkStored has its own remedy, because no command moves an outbox from PostgreSQL to a Transport.
func (b *transportBroker) checkStored(ctx context.Context) error {
	inUse, err := eventlog.InUse(ctx, b.p.db, b.p.config.Schema)
	if inUse {
		return fmt.Errorf("%w: PostgreSQL is the broker of this outbox: set Broker to pipeline.Postgres, or give the Transport another Schema", eventlog.ErrOtherBroker)
	}
	return err
}

func (b *transportBroker) source(consumer string, own subscriberConfig) (source, error) {
	switch {
	case b.transport.Subscriber == nil:
		return source{}, errors.New("it has no subscriber: set Transport.Subscriber")
	case own.Start == kafka.StartNewest || !own.StartAt.IsZero():
		return source{}, errors.New("StartNewest and StartAt do not work with a Transport: set the start in the result of Transport.Subscriber")
	}
	made, err := b.transport.Subscriber(consumer)
	if err != nil {
		return source{}, fmt.Errorf("Transport.Subscriber: %w", err)
	}
	if made == nil {
		return source{}, errors.New("Transport.Subscriber has returned neither a subscriber nor an error")
	}
	logger := b.p.logger.With(watermill.LogFields{"consumer": consumer})
	subscriber, err := b.borrow(made, logger)
	if err != nil {
		return source{}, err
	}
	if own.Parallelism > 1 {
		logger.Info("Parallelism and Batch take effect only if your subscriber delivers several messages at once", nil)
	}
	return source{subscriber, func(context.Context) ([]kafka.PartitionStats, error) { return nil, subscriber.Down() }}, nil
}

// borrow keeps the subscriber for close, and returns it in the form that the router gets.
func (b *transportBroker) borrow(made message.Subscriber, logger watermill.LoggerAdapter) (*borrowed.Subscriber, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	if b.closed {
		return nil, errors.Join(ErrClosed, made.Close())
	}
	if err := lossy.CheckSubscriber(made); err != nil {
		b.refused = append(b.refused, made)
		return nil, err
	}
	subscriber := borrowed.NewSubscriber(made, logger)
	b.subscribers = append(b.subscribers, subscriber)
	return subscriber, nil
}

func (*transportBroker) listeners() (message.Subscriber, error) {
	return nil, errors.New("Listen does not work with a Transport, whose subscribers give each event to only one replica: " +
		"add a plain Watermill handler with a subscriber that every replica has to itself")
}

// upkeep leaves the cleaner as it is, so it waits for the reconciliations, as on every broker.
func (*transportBroker) upkeep(reconciliation *ledger.Config, _ *retention.Config) {
	reconciliation.OtherBroker = true
}

func (*transportBroker) collectors() ([]prometheus.Collector, error) {
	return []prometheus.Collector{scrape.OtherBroker()}, nil
}

func (*transportBroker) closeCollectors() error { return nil }

// ping returns when ctx ends, even if Ping ignores that.
func (b *transportBroker) ping(ctx context.Context) (err error) {
	if b.transport.Ping == nil {
		return nil
	}
	answer := make(chan error, 1)
	go func() {
		answer <- guard.Call(b.p.logger, "Transport.Ping", func() error { return b.transport.Ping(ctx) })
	}()
	select {
	case err = <-answer:
	case <-ctx.Done():
		err = ctx.Err()
	}
	if !errors.Is(ctx.Err(), context.Canceled) { // a cancelled call says nothing about the broker
		b.pings.Note(b.p.logger, pingLines, err)
	}
	if err != nil {
		return fmt.Errorf("the broker does not answer Transport.Ping: %w", err)
	}
	return nil
}

func (b *transportBroker) subscribed() bool {
	b.mu.Lock()
	defer b.mu.Unlock()
	return !slices.ContainsFunc(b.subscribers, func(s *borrowed.Subscriber) bool { return s.Down() != nil })
}

func (b *transportBroker) close() error {
	b.closeOnce.Do(func() {
		began := time.Now()
		b.mu.Lock()
		b.closed = true // so the lists no longer change
		b.mu.Unlock()
		ending, cancel := context.WithTimeout(context.Background(), subscriptionsEnded)
		defer cancel()
		for _, subscriber := range b.subscribers { // the first Close may close the client with which the others still acknowledge
			subscriber.AwaitEnd(ending)
		}
		b.closeErr = b.closeSubscribers(began.Add(subscribersClosed))
		if b.transport.Publisher != nil {
			b.closeErr = errors.Join(b.closeErr, closing.By(began.Add(publisherClosed), "the publisher", b.transport.Publisher))
		}
	})
	return b.closeErr
}

func (b *transportBroker) closeSubscribers(deadline time.Time) error {
	var sound []io.Closer
	var stranded []*borrowed.Subscriber
	for _, subscriber := range b.subscribers {
		if subscriber.Stranded() {
			stranded = append(stranded, subscriber)
		} else {
			sound = append(sound, subscriber.Owned())
		}
	}
	err := closing.By(deadline, "a subscriber", append(sound, b.refused...)...)
	var all sync.WaitGroup
	for _, subscriber := range stranded {
		all.Go(func() { subscriber.CloseStranded(time.Now().Add(strandedWait)) })
	}
	all.Wait()
	return err
}
