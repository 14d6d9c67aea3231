package crash

import (
	"context"
	"time"

	"github.com/IBM/sarama"
	wkafka "github.com/ThreeDotsLabs/watermill-kafka/v3/pkg/kafka"
	"github.com/ThreeDotsLabs/watermill/message"
	wmiddleware "github.com/ThreeDotsLabs/watermill/message/router/middleware"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/inbox"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/middleware"
	"github.com/millrace-go/millrace/pipeline"
)

// way is how a consumer gets its events.
type way string

const (
	onPipeline   way = "pipeline"        // the pipeline's own router
	onBare       way = "bare"            // a user's router on kafka.Subscriber, without a pipeline
	onSubscriber way = "subscriber"      // a user's router with the pipeline's Middleware and subscriber
	onStock      way = "watermill-kafka" // a user's router on watermill-kafka's subscriber, with a poison queue
)

// runOnSubscriber runs the pipeline, and a router with its Middleware and its subscriber.
func (c *consumer) runOnSubscriber(ctx context.Context, p *pipeline.Pipeline) error {
	subscriber, err := p.SubscriberWith(c.Group, handlers.ConsumerConfig{Batch: c.Batch})
	if err != nil {
		return err
	}
	both, ctx := errgroup.WithContext(ctx)
	both.Go(func() error { return p.Run(ctx) })
	both.Go(func() error { return c.runRouter(ctx, subscriber, p.Middleware) })
	return both.Wait()
}

// runOnBare runs a router on kafka.Subscriber. Unlike a pipeline's subscriber, that one only logs the offsets of another database.
func (c *consumer) runOnBare(ctx context.Context) error {
	store, err := inbox.NewStore(c.db, inbox.Config{Schema: c.Schema})
	if err != nil {
		return err
	}
	subscriber, err := kafka.NewSubscriber(kafka.SubscriberConfig{
		Connection: c.brokers(), ConsumerGroup: c.Group, OffsetStore: store, SessionTimeout: sessionTimeout, CommitInterval: 100 * time.Millisecond,
	}, listener{c.logger, c.worker})
	if err != nil {
		return err
	}
	dedup := middleware.Dedup{DB: c.db, Schema: c.Schema, Batch: c.Batch, Logger: c.logger}
	return c.runRouter(ctx, subscriber, dedup.Middleware)
}

// runOnStock runs a router on watermill-kafka's subscriber.
func (c *consumer) runOnStock(ctx context.Context) error {
	config := wkafka.DefaultSaramaSubscriberConfig()
	config.Consumer.Offsets.Initial = sarama.OffsetOldest
	config.Consumer.Group.Session.Timeout, config.Consumer.Group.Heartbeat.Interval = sessionTimeout, time.Second
	subscriber, err := wkafka.NewSubscriber(wkafka.SubscriberConfig{
		Brokers: c.Brokers, ConsumerGroup: c.Group, Unmarshaler: wkafka.DefaultMarshaler{}, OverwriteSaramaConfig: config,
	}, c.logger)
	if err != nil {
		return err
	}
	publisher, err := kafka.NewPublisher(kafka.PublisherConfig{Connection: c.brokers()}, c.logger)
	if err != nil {
		return err
	}
	defer publisher.Close() //nolint:errcheck // nothing is in flight any more
	poison, err := wmiddleware.PoisonQueueWithFilter(publisher, c.Topic+".dlq", func(err error) bool { return !inbox.IsInfrastructure(err) })
	if err != nil {
		return err
	}
	retry := wmiddleware.Retry{MaxRetries: 3, InitialInterval: 100 * time.Millisecond}
	dedup := middleware.Dedup{DB: c.db, Schema: c.Schema, Batch: c.Batch, Logger: c.logger}
	return c.runRouter(ctx, subscriber, middleware.IDFromUUID, poison, middleware.Drain, retry.Middleware, wmiddleware.Recoverer, dedup.Middleware)
}

// runRouter handles events behind a chain, until the worker is stopped.
func (c *consumer) runRouter(ctx context.Context, subscriber message.Subscriber, chain ...message.HandlerMiddleware) error {
	router, err := message.NewRouter(message.RouterConfig{}, c.logger)
	if err != nil {
		return err
	}
	router.AddMiddleware(chain...)
	router.AddConsumerHandler(c.Group, c.Topic, subscriber, handlers.Raw(c.handle))
	go c.announce(ctx, router.Running())
	return router.Run(ctx)
}
