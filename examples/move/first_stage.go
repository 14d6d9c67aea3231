package move

import (
	"context"
	"database/sql"
	"errors"

	"github.com/ThreeDotsLabs/watermill"
	"github.com/ThreeDotsLabs/watermill/message"
	"golang.org/x/sync/errgroup"

	"github.com/millrace-go/millrace/event"
	"github.com/millrace-go/millrace/handlers"
	"github.com/millrace-go/millrace/kafka"
	"github.com/millrace-go/millrace/pipeline"
)

// RunFirstStage runs a service until ctx ends. newRouter is the code that took the publisher and the subscriber of watermill-kafka.
func RunFirstStage(
	ctx context.Context, databaseURL string, brokers []string,
	newRouter func(message.Publisher, message.Subscriber) *message.Router, logger watermill.LoggerAdapter,
) error {
	config := pipeline.Config{Brokers: brokers}
	config.Publisher.Partitioner = kafka.PartitionerSarama // keys stay on their partitions
	p, err := pipeline.Open(ctx, databaseURL, config, logger)
	if err != nil {
		return err
	}
	publisher := p.Publisher()
	subscriber, err := p.SubscriberWith("billing", handlers.ConsumerConfig{NoTransaction: true})
	if err != nil {
		return errors.Join(err, p.Close())
	}
	router := newRouter(publisher, subscriber) // your code, unchanged

	both, ctx := errgroup.WithContext(ctx)
	both.Go(func() error { return p.Run(context.WithoutCancel(ctx)) })
	both.Go(func() error { return errors.Join(router.Run(ctx), p.Close()) }) // Close sends the last events
	return both.Wait()
}

// TxPublisher replaces a publisher of watermill-sql on a transaction. Its Publisher is the pipeline's, or outbox.WithKeys around that.
type TxPublisher struct {
	message.Publisher
	Tx *sql.Tx
}

// Publish writes in the transaction. It attaches that to copies, so that the caller's messages stay usable after the commit.
func (p TxPublisher) Publish(topic string, messages ...*message.Message) error {
	copies := make([]*message.Message, len(messages))
	for i, msg := range messages {
		copies[i] = event.InTx(msg.Context(), msg.Copy(), p.Tx)
	}
	return p.Publisher.Publish(topic, copies...)
}
